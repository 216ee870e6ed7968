package backup

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// stepBytes is the size of every step in a run without a DiskClock.
const stepBytes = pacing.ProbeBytes

// stepWatch is a file system that fails a test if a file has more than a step of unsynced bytes.
type stepWatch struct {
	vfs.FS
	t     *testing.T
	large sync.Map // the names of the files to which more than a step was written
}

type watchedFile struct {
	vfs.File
	watch             *stepWatch
	name              string
	written, unsynced int
}

func (w *stepWatch) Create(name string) (vfs.File, error) {
	file, err := w.FS.Create(name)
	return &watchedFile{File: file, watch: w, name: name}, err
}

func (w *stepWatch) Open(name string) (vfs.File, error) {
	file, err := w.FS.Open(name)
	return &watchedFile{File: file, watch: w, name: name}, err
}

func (f *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	f.count(len(p))
	return f.File.WriteAt(p, off)
}

func (f *watchedFile) WriteVAt(bufs [][]byte, off int64) error {
	for _, b := range bufs {
		f.count(len(b))
	}
	return f.File.WriteVAt(bufs, off)
}

func (f *watchedFile) count(bytes int) {
	f.written += bytes
	f.unsynced += bytes
	if f.written > stepBytes {
		f.watch.large.Store(filepath.Base(f.name), true)
	}
	if f.unsynced > stepBytes {
		f.watch.t.Errorf("%s has %d unsynced bytes, want at most %d", f.name, f.unsynced, stepBytes)
	}
}

func (f *watchedFile) SyncData() error {
	f.unsynced = 0
	return f.File.SyncData()
}

// wantLarge checks that for each text, a file with it in its name has needed several steps.
func (w *stepWatch) wantLarge(texts ...string) {
	w.t.Helper()
	var large []string
	for name := range w.large.Range {
		large = append(large, fmt.Sprint(name))
	}
	for _, text := range texts {
		if !strings.Contains(strings.Join(large, " "), text) {
			w.t.Errorf("large files = %v, want one with %q in its name", large, text)
		}
	}
}

// startNodeWithLargeFiles starts a node whose prefix and log each have a batch of several steps.
func startNodeWithLargeFiles(t *testing.T) *testNode {
	n := startCompactedNode(t)
	n.send("compacted", make([]byte, 2*stepBytes))
	n.compact(1 << 20)
	n.send("logged", make([]byte, 2*stepBytes))
	return n
}

func TestEveryFileIsWrittenInSteps(t *testing.T) {
	n := startNodeWithLargeFiles(t)
	disk := memfs.New()
	watchRun := func(wantLarge ...string) {
		t.Helper()
		watch := &stepWatch{FS: disk, t: t}
		n.wantIntactAfterRun(watch)
		watch.wantLarge(wantLarge...)
	}

	watchRun(".segment", ".prefix")
	n.send("appended", make([]byte, 2*stepBytes))
	watchRun(".segment")

	l := storedOrders(t, disk)
	for _, f := range l.files() {
		flipBit(t, disk, backupDir+"/files/"+f.name, -1)
	}
	watchRun(".segment.tmp", ".prefix.tmp")

	for _, skipCorrupt := range []bool{false, true} {
		watch := &stepWatch{FS: memfs.New(), t: t}
		_, err := Restore(t.Context(), RestoreOptions{
			BackupFS: disk, Dir: backupDir, FS: watch, Data: dataDir, SkipCorrupt: skipCorrupt, Random: rand.Reader, Progress: &Progress{},
		})
		noError(t, err)
		watch.wantLarge(".log", ".prefix")
	}
}

// The kernel reports a failed sync only once, so the sync at the end of a file would succeed.
func TestEveryFailedSyncFailsTheCommand(t *testing.T) {
	n := startNodeWithLargeFiles(t)
	intact := memfs.New()
	n.backUp(intact)

	for name, command := range map[string]func(vfs.FS) error{
		"backup": func(fsys vfs.FS) error {
			_, err := Run(t.Context(), n.options(fsys))
			return err
		},
		"restore": func(fsys vfs.FS) error {
			_, err := restore(t, intact, fsys)
			return err
		},
	} {
		for i := 0; ; i++ {
			failure := errfs.OnIndex(i, errfs.EIO)
			err := command(errfs.Wrap(memfs.New(), errfs.On(errfs.OpSyncData, failure)))
			if !failure.Reached() {
				noError(t, err)
				break
			}
			if !errors.Is(err, syscall.EIO) {
				t.Fatalf("%s: sync %d failed, but the error is %v", name, i, err)
			}
		}
	}
	n.wantRestores(intact)
}
