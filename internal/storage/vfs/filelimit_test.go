//go:build linux || darwin

package vfs_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func mustDo(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, f vfs.File, off int64, b string) {
	t.Helper()
	_, err := f.WriteAt([]byte(b), off)
	mustDo(t, err)
}

func read(t *testing.T, f vfs.File, n int) string {
	t.Helper()
	b := make([]byte, n)
	got, err := f.ReadAt(b, 0)
	if err != io.EOF {
		mustDo(t, err)
	}
	return string(b[:got])
}

// Many goroutines use many files. Each file keeps its content, and open handles exceed the limit
// only by those in use.
func TestLimitOpenFilesHoldsUnderConcurrentUse(t *testing.T) {
	const files, workers, limit = 50, 4, 8
	inner := errfs.NewFileLimit(memfs.New(), 1<<30)
	f := vfs.LimitOpenFiles(inner, limit)
	open := make([]vfs.File, files)
	for i := range open {
		var err error
		open[i], err = f.Create(fmt.Sprint(i))
		mustDo(t, err)
	}
	var all sync.WaitGroup
	for worker := range workers {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(worker), 1))
			for range 2000 {
				i := rng.IntN(files)
				text := fmt.Appendf(nil, "%d/%d", i, worker)
				got := make([]byte, len(text))
				at := int64(100 * worker)
				if _, err := open[i].WriteAt(text, at); err != nil {
					t.Error(err)
				}
				if rng.IntN(10) == 0 {
					if err := open[i].SyncData(); err != nil {
						t.Error(err)
					}
				}
				if _, err := open[i].ReadAt(got, at); err != nil || !bytes.Equal(got, text) {
					t.Errorf("read %q, %v, want %q", got, err, text)
				}
			}
		})
	}
	all.Wait()
	if _, most := inner.Files(); most < limit || most > limit+2*workers {
		t.Errorf("peak open files = %d, want the limit plus at most those in use", most)
	}
	for _, file := range open {
		mustDo(t, file.Close())
	}
	if left, _ := inner.Files(); left != 0 {
		t.Errorf("open files after closing all = %d, want 0", left)
	}
}

// Evicting a handle syncs its writes. An error of that sync is returned by the file's next
// SyncData, and only by that one.
func TestEvictionSyncsAndReportsErrorOnce(t *testing.T) {
	mem := memfs.New()
	f := vfs.LimitOpenFiles(mem, 1)
	first, err := f.Create("first")
	mustDo(t, err)
	mustDo(t, f.SyncDir("/"))
	write(t, first, 0, "one")
	other, err := f.Create("other") // evicts the first file
	mustDo(t, err)
	left, err := mem.CrashClone(0, nil).Open("first")
	mustDo(t, err)
	if got := read(t, left, 10); got != "one" {
		t.Fatalf("durable content = %q, want \"one\"", got)
	}
	write(t, first, 0, "two")
	mem.FailSync(syscall.EIO)
	write(t, other, 0, "x")
	if err := other.SyncData(); err != nil {
		t.Fatalf("SyncData of the other file = %v, want nil", err)
	}
	if err := first.SyncData(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("SyncData after a failed eviction = %v, want EIO", err)
	}
	mustDo(t, first.SyncData())
}

// Opening a file does not wait for the sync of another while a handle without unsynced writes is
// idle.
func TestEvictionPrefersHandlesThatNeedNoSync(t *testing.T) {
	const limit = 8
	for cheap := range limit {
		mem := memfs.New()
		inner := errfs.NewFileLimit(mem, 1<<30)
		f := vfs.LimitOpenFiles(inner, limit)
		for i := range limit {
			file, err := f.Create(fmt.Sprint(i))
			mustDo(t, err)
			switch write(t, file, 0, "x"); {
			case i != cheap:
			case i%2 == 0:
				vfs.MarkDerived(file)
			default:
				mustDo(t, file.SyncData())
			}
		}
		mustDo(t, f.SyncDir("/"))
		_, err := f.Create("new")
		mustDo(t, err)
		if open, _ := inner.Files(); open != limit {
			t.Fatalf("open files = %d, want %d", open, limit)
		}
		crashed := mem.CrashClone(0, nil)
		for i := range limit {
			file, err := crashed.Open(fmt.Sprint(i))
			mustDo(t, err)
			if i != cheap && read(t, file, 1) != "" {
				t.Errorf("file %d was synced, although file %d needed no sync", i, cheap)
			}
		}
	}
}

// Open Files stay usable after their name is removed or replaced, a renamed file can be reopened,
// and a failed rename changes nothing.
func TestLimitedFilesSurviveRemoveAndRename(t *testing.T) {
	f := vfs.LimitOpenFiles(memfs.New(), 1)
	create := func(name string) vfs.File {
		file, err := f.Create(name)
		mustDo(t, err)
		write(t, file, 0, name)
		return file
	}
	removed, replaced, renamed, stays := create("removed"), create("replaced"), create("renamed"), create("stays")
	mustDo(t, f.Remove("removed"))
	mustDo(t, f.Rename("renamed", "replaced"))
	if err := f.Rename("stays", "no directory/x"); err == nil {
		t.Fatal("Rename into a missing directory succeeded")
	}
	mustDo(t, create("removed").Close())
	mustDo(t, create("renamed").Close())
	for want, file := range map[string]vfs.File{"removed": removed, "replaced": replaced, "renamed": renamed, "stays": stays} {
		if got := read(t, file, 10); got != want {
			t.Errorf("content of %s = %q, want its name", want, got)
		}
		mustDo(t, file.Close())
		if err := file.Close(); !errors.Is(err, fs.ErrClosed) {
			t.Errorf("second Close = %v, want fs.ErrClosed", err)
		}
	}
}

// EMFILE from the inner file system evicts idle handles. If none can be evicted, the error is
// returned and the wrapper stays usable.
func TestEMFILEEvictsIdleHandles(t *testing.T) {
	f := vfs.LimitOpenFiles(errfs.NewFileLimit(memfs.New(), 2), 1000)
	var files []vfs.File
	for _, name := range []string{"a", "b", "c"} {
		file, err := f.Create(name)
		mustDo(t, err)
		write(t, file, 0, name)
		files = append(files, file)
	}
	for i, name := range []string{"a", "b", "c"} {
		if got := read(t, files[i], 1); got != name {
			t.Fatalf("content of %s = %q, want its name", name, got)
		}
	}
	mustDo(t, f.Remove("a"))
	mustDo(t, f.Remove("b"))
	if _, err := f.Create("d"); !errors.Is(err, syscall.EMFILE) {
		t.Fatalf("Create = %v, want EMFILE", err)
	}
	mustDo(t, files[0].Close())
	file, err := f.Create("d")
	mustDo(t, err)
	mustDo(t, errors.Join(files[1].Close(), files[2].Close(), file.Close()))
}

// stall is an injector that blocks one operation on the file "slow" until release is closed.
type stall struct {
	kind             errfs.Kind
	entered, release chan struct{}
}

func (s stall) Inject(op errfs.Op) error {
	if op.Kind == s.kind && op.Path == "slow" {
		close(s.entered)
		<-s.release
	}
	return nil
}

func (s stall) String() string { return "stall(" + string(s.kind) + ")" }

// Close is among the slow operations, because the last close of a removed file frees its blocks.
func TestSlowFileDoesNotBlockOthers(t *testing.T) {
	for kind, slow := range map[errfs.Kind]func(vfs.FS, vfs.File) error{
		errfs.OpRemove: func(f vfs.FS, _ vfs.File) error { return f.Remove("slow") },
		errfs.OpRename: func(f vfs.FS, _ vfs.File) error { return f.Rename("slow", "moved") },
		errfs.OpOpen:   func(f vfs.FS, _ vfs.File) error { _, err := f.Open("slow"); return err },
		errfs.OpClose:  func(_ vfs.FS, file vfs.File) error { return file.Close() },
	} {
		t.Run(string(kind), func(t *testing.T) {
			s := stall{kind, make(chan struct{}), make(chan struct{})}
			f := vfs.LimitOpenFiles(errfs.Wrap(memfs.New(), s), 10)
			file, err := f.Create("slow")
			mustDo(t, err)
			done := make(chan error)
			go func() { done <- slow(f, file) }()
			<-s.entered
			other, err := f.Create("other")
			mustDo(t, err)
			mustDo(t, errors.Join(other.SyncData(), f.Rename("other", "renamed"), f.Remove("renamed"), other.Close()))
			close(s.release)
			mustDo(t, <-done)
		})
	}
}

// A File keeps its content while other goroutines replace and remove its name.
func TestLimitedFileKeepsContentDuringConcurrentRenames(t *testing.T) {
	f := vfs.LimitOpenFiles(memfs.New(), 1)
	var all sync.WaitGroup
	for worker := range 4 {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(worker), 2))
			name := func() string { return fmt.Sprint(rng.IntN(3)) }
			for round := range 2000 {
				file, err := f.Create(name())
				if err != nil { // the name is taken
					_ = f.Remove(name())
					continue
				}
				want := fmt.Appendf(nil, "%d/%d", worker, round)
				got := make([]byte, len(want))
				_, writeErr := file.WriteAt(want, 0)
				_ = f.Rename(name(), name())
				_, readErr := file.ReadAt(got, 0)
				if err := errors.Join(writeErr, readErr, file.Close()); err != nil || !bytes.Equal(got, want) {
					t.Errorf("read %q, %v, want %q", got, err, want)
					return
				}
			}
		})
	}
	all.Wait()
}

// opCounter counts the operations of each kind by file name.
type opCounter map[errfs.Kind]map[string]int

func (c opCounter) Inject(op errfs.Op) error {
	if c[op.Kind] == nil {
		c[op.Kind] = map[string]int{}
	}
	c[op.Kind][op.Path]++
	return nil
}

func (opCounter) String() string { return "count" }

func TestCloseIdleClosesOnlyUnusedFiles(t *testing.T) {
	ops := opCounter{}
	fsys := vfs.LimitOpenFiles(errfs.Wrap(memfs.New(), ops), 100)
	files := map[string]vfs.File{}
	for _, name := range []string{"busy", "idle", "derived"} {
		f, err := fsys.Create(name)
		mustDo(t, err)
		write(t, f, 0, name)
		files[name] = f
	}
	vfs.MarkDerived(files["derived"])
	for range 2 {
		vfs.CloseIdle(fsys)
		read(t, files["busy"], 1)
	}
	for name, want := range map[string]struct{ syncs, reopens int }{"busy": {0, 0}, "idle": {1, 1}, "derived": {0, 1}} {
		got := read(t, files[name], len(name))
		if syncs, reopens := ops[errfs.OpSyncData][name], ops[errfs.OpOpen][name]; got != name || syncs != want.syncs || reopens != want.reopens {
			t.Errorf("%s: read %q after %d syncs and %d reopens, want %+v", name, got, syncs, reopens, want)
		}
	}
}
