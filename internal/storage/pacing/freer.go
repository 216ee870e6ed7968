package pacing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// defaultFilesMax is FreerConfig.FilesMax if that is 0.
const defaultFilesMax = 16

// FreerConfig is what a Freer needs. FS and Pacer are required.
type FreerConfig struct {
	FS    vfs.FS
	Pacer *Pacer
	// UnitBytes is the smallest step. 0 means vfs.TruncateUnit, and only simulations may use another.
	UnitBytes int64
	// FilesMax limits the removed files that stay open for the background job. 0 means 16.
	FilesMax int
	// Fatal, if set, is also told of a failed directory sync, because some callers ignore the error of
	// a removal and the kernel reports it only once.
	Fatal func(error)
	// Go runs a job in the background. nil means on a new goroutine.
	Go func(job func())
}

// Freer is a file system that frees the space of large files in steps. Its methods are safe for
// concurrent use.
//
// Freeing a file takes up to a few milliseconds per MiB on a disk that discards the blocks, and other
// syncs wait for all of it. But a file system frees nothing while the file is open. So Remove opens
// the file, removes its name and syncs the directory. A background job then truncates it step by
// step. If the process ends before that is done, the kernel frees the remainder, and after a power
// loss the file system does. There is nothing to resume, and no name under which a start could find
// the shortened file.
//
// A file is freed at once, as by any other file system, if the disk is nearly full.
type Freer struct {
	vfs.FS
	cfg  FreerConfig
	ctx  context.Context // ends with Stop
	stop context.CancelFunc

	pending atomic.Int64 // see PendingBytes

	mu      sync.Mutex
	emptied sync.Cond   // broadcast when queue has become empty
	queue   []*freeFile // oldest first; a job is scheduled or running unless it is empty
}

// freeFile is an open file that nobody else can reach.
type freeFile struct {
	vfs.File
	size int64
}

// NewFreer returns a Freer on cfg.FS. To end its work, call Stop and Wait.
func NewFreer(cfg FreerConfig) *Freer {
	cfg.UnitBytes = cmp.Or(cfg.UnitBytes, vfs.TruncateUnit())
	cfg.FilesMax = cmp.Or(cfg.FilesMax, defaultFilesMax)
	if cfg.Fatal == nil {
		cfg.Fatal = func(error) {}
	}
	if cfg.Go == nil {
		cfg.Go = func(job func()) { go job() }
	}

	f := &Freer{FS: cfg.FS, cfg: cfg}
	f.ctx, f.stop = context.WithCancel(context.Background())
	f.emptied.L = &f.mu
	return f
}

// Remove implements vfs.FS. The space of a large file becomes free only afterward. If FilesMax files
// are waiting for that, Remove takes the steps itself, without rests. An error with vfs.ErrSync means
// that the name is gone, but that the sync of its directory has failed.
func (f *Freer) Remove(name string) error {
	file := f.openIfLarge(name)
	err := f.FS.Remove(name)
	if file == nil {
		return err
	}
	if err != nil {
		_ = file.Close() // nothing was written
		return err
	}

	// Without the sync, a power loss could bring the name back, but not the file's end.
	if err := f.FS.SyncDir(filepath.Dir(name)); err != nil {
		_ = file.Close()
		return f.syncFailure(err)
	}

	// An operator's hard link or another program's read must find the whole file. The check comes
	// last, when any open that raced with the removal has ended.
	if !file.IsOrphan() {
		_ = file.Close()
		return nil
	}

	f.pending.Add(file.size)
	if !f.enqueue(file) {
		for f.step(file) {
		}
	}
	return nil
}

// openIfLarge returns the file if it should be freed in steps, and otherwise nil. Errors only lead
// to an ordinary removal.
func (f *Freer) openIfLarge(name string) *freeFile {
	if f.freesAtOnce() {
		return nil
	}
	file, err := f.FS.Open(name)
	if err != nil {
		return nil
	}

	size, err := file.Size()
	if err != nil || size <= f.cfg.UnitBytes {
		_ = file.Close()
		return nil
	}
	return &freeFile{File: file, size: size}
}

// freesAtOnce reports whether there is no time for steps.
func (f *Freer) freesAtOnce() bool { return f.ctx.Err() != nil || f.cfg.Pacer.nearlyFull() }

// syncFailure returns the result of a Remove whose SyncDir has failed.
func (f *Freer) syncFailure(err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok && failed.Op == "open" {
		return nil // for example at the open file limit, which says nothing about the disk
	}

	err = fmt.Errorf("sync directory: %w: %w", vfs.ErrSync, err)
	f.cfg.Fatal(err)
	return err
}

// BulkSync implements vfs.BulkSyncer.
func (f *Freer) BulkSync(dir string) func() error { return vfs.BulkSync(f.FS, dir) }

// enqueue leaves a file to the background job, and reports whether there was room for it.
func (f *Freer) enqueue(file *freeFile) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.queue) >= f.cfg.FilesMax {
		return false
	}

	f.queue = append(f.queue, file)
	if len(f.queue) == 1 {
		task := f.cfg.Pacer.Start(f.ctx)
		f.cfg.Go(func() { f.work(file, task) })
	}
	return true
}

// work takes a step for the oldest file, and schedules the next one.
func (f *Freer) work(oldest *freeFile, task *Task) {
	more := f.step(oldest)
	_ = task.Step() // after Stop, the remaining files take one step each

	f.mu.Lock()
	defer f.mu.Unlock()
	if !more {
		f.queue = slices.Delete(f.queue, 0, 1)
	}
	if len(f.queue) == 0 {
		f.emptied.Broadcast()
		return
	}

	next := f.queue[0]
	f.cfg.Go(func() { f.work(next, task) })
}

// step frees a part of a file, and reports whether more is left. Otherwise it has closed the file.
func (f *Freer) step(file *freeFile) (more bool) {
	before := file.size
	defer func() { f.pending.Add(file.size - before) }()

	more = !f.freesAtOnce() && f.shorten(file)
	if !more {
		_ = file.Close() // this frees the remainder
		file.size = 0
	}
	return more
}

// shorten frees the end of a file, and reports whether it has. The steps only spread the cost of the
// removal, so an error just ends them.
func (f *Freer) shorten(file *freeFile) bool {
	unit := f.cfg.UnitBytes
	units := max(f.cfg.Pacer.BackgroundStep()/vfs.TruncateUnit(), 1)
	file.size = ((file.size-1)/unit + 1 - units) * unit

	// A file system with a journal would otherwise collect the steps, and discard them together.
	return file.size > 0 && file.Truncate(file.size) == nil && file.SyncData() == nil
}

// PendingBytes returns the size of the removed files whose space is not free yet.
func (f *Freer) PendingBytes() int64 { return f.pending.Load() }

// Wait returns when the space of all removed files is free.
func (f *Freer) Wait() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.queue) > 0 {
		f.emptied.Wait()
	}
}

// Stop has the waiting files and all later ones freed at once. It does not wait for that.
func (f *Freer) Stop() { f.stop() }
