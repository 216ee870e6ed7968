package nodetest

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Stride is the distance between the operations that are tested, starting at a random one.
var Stride = flag.Int("node.stride", 4*CrashStride,
	"in the longer tests, crash at or fail only every n-th operation; 1 tests all")

// OnOp calls a function before each operation and injects nothing.
type OnOp func(errfs.Op)

// Inject implements errfs.Injector.
func (f OnOp) Inject(op errfs.Op) error { f(op); return nil }

func (f OnOp) String() string { return "watch" }

// DiskFiller uses up disk space.
type DiskFiller struct {
	Mem     *memfs.FS
	foreign []string // the files that it has created
}

// Fill allocates all free space except left bytes, as another program would. It must run in a
// synctest bubble.
func (w *DiskFiller) Fill(t *testing.T, left int64) {
	t.Helper()

	// The node may still be allocating files in the background.
	synctest.Wait()
	free, _, err := w.Mem.Space("/")
	MustSucceed(t, err)

	name := fmt.Sprint("foreign-", len(w.foreign))
	w.foreign = append(w.foreign, name)
	file, err := w.Mem.Create(name)
	if err == nil {
		err = errors.Join(file.Allocate(free-left), file.Close())
	}
	MustSucceed(t, err)
}

// Clear removes the files of Fill.
func (w *DiskFiller) Clear(t *testing.T) {
	t.Helper()
	for _, name := range w.foreign {
		MustSucceed(t, w.Mem.Remove(name))
	}

	w.foreign = nil
}

// FillsUp is a disk on which every operation that may need space fails, after the first allowed
// ones and until a given time. Releasing the reserve does not help.
type FillsUp struct {
	allowed atomic.Int64
	Until   time.Time
}

// Inject implements errfs.Injector.
func (f *FillsUp) Inject(op errfs.Op) error {
	needsSpace := slices.Contains([]errfs.Kind{errfs.OpCreate, errfs.OpWrite, errfs.OpAllocate}, op.Kind)
	if needsSpace && time.Now().Before(f.Until) && f.allowed.Add(-1) < 0 {
		return syscall.ENOSPC
	}
	return nil
}

func (*FillsUp) String() string { return "fills up" }

// WasFull reports whether an operation has failed.
func (f *FillsUp) WasFull() bool { return f.allowed.Load() < 0 }

// FillsUpAfter returns a disk that is full after some operations, until 5 s from now.
func FillsUpAfter(operations int64) *FillsUp {
	f := &FillsUp{Until: time.Now().Add(5 * time.Second)}
	f.allowed.Store(operations)
	return f
}
