package vfs_test

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func watchedFile(t *testing.T, content []byte) (*vfs.ReadWatch, *errfs.Faults, vfs.File) {
	t.Helper()
	faults := &errfs.Faults{}
	w := vfs.WatchReads(errfs.Wrap(memfs.New(), faults))
	f, err := w.Create("/f")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt(content, 0); err != nil {
		t.Fatal(err)
	}
	return w, faults, f
}

// A hung operation ages with every tick, although other reads return.
func TestReadWatchAgesHungOperations(t *testing.T) {
	for _, kind := range []errfs.Kind{errfs.OpRead, errfs.OpOpen, errfs.OpSpace} {
		synctest.Test(t, func(t *testing.T) {
			w, faults, f := watchedFile(t, []byte("x"))
			faults.Set(errfs.Fault{Kinds: []errfs.Kind{kind}, Hang: true})
			go f.ReadAt(make([]byte, 1), 0)
			go w.Open("/f")
			go w.Space("/")
			synctest.Wait()
			for want := range 5 {
				if got := w.Tick(); got != want {
					t.Errorf("%s: age = %d, want %d", kind, got, want)
				}
			}
			faults.Set()
			synctest.Wait()
			if got := w.Tick(); got != 0 {
				t.Errorf("%s: age after it returned = %d, want 0", kind, got)
			}
		})
	}
}

// hollowFS opens files whose methods panic.
type hollowFS struct{ vfs.FS }

func (hollowFS) Open(string) (vfs.File, error) { return struct{ vfs.File }{}, nil }

func TestReadThatPanicsDoesNotLookHung(t *testing.T) {
	w := vfs.WatchReads(hollowFS{})
	f, _ := w.Open("/f")
	if panics.Catch(func() { _, _ = f.ReadAt(make([]byte, 1), 0) }) == nil {
		t.Fatal("the read did not panic")
	}

	w.Tick()
	if age := w.Tick(); age != 0 {
		t.Errorf("age = %d, want 0", age)
	}
}

// A large read that makes progress never looks old, and returns the same as one read.
func TestReadWatchSplitsLargeReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		content := bytes.Repeat([]byte("seven b"), 1<<20)
		w, faults, f := watchedFile(t, content)
		faults.Set(errfs.Fault{Delay: 900 * time.Millisecond})
		go func() {
			got := make([]byte, len(content))
			if n, err := f.ReadAt(got, 3); !errors.Is(err, io.EOF) || !bytes.Equal(got[:n], content[3:]) {
				t.Errorf("read %d bytes, %v; want the last %d and EOF", n, err, len(content)-3)
			}
		}()
		for range 8 {
			<-time.After(time.Second)
			if age := w.Tick(); age > 0 {
				t.Errorf("age = %d, want 0", age)
			}
		}
		if reads := faults.Hits(); reads != 7 {
			t.Errorf("reads = %d, want 7", reads)
		}
	})
}
