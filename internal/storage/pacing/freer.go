package pacing

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// freeingFilesMax limits the removed files that a Freer keeps open for its background job.
const freeingFilesMax = 16

// FreerConfig is what a Freer needs.
type FreerConfig struct {
	FS    vfs.FS
	Pacer *Pacer
	// UnitBytes is the smallest step. 0 means vfs.TruncateUnit, and only simulations may use another.
	UnitBytes int64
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
	cfg   FreerConfig
	ctx   context.Context // ends with Close
	close context.CancelFunc

	// turn is held during a step, so that the disk has only one at a time.
	turn    iolock.Mutex
	pending atomic.Int64 // see PendingBytes

	mu      sync.Mutex
	emptied sync.Cond   // broadcast when queue has become empty
	queue   []*freeFile // oldest first; a job is scheduled or running unless it is empty
	// failed has the errors of the Freer's own directory syncs. The kernel reports each only once, so
	// the next SyncDir of that directory must return it.
	failed map[string]error
}

// freeFile is an open file whose removal is durable.
type freeFile struct {
	vfs.File
	size      int64
	shortened bool
}

// NewFreer returns a Freer on cfg.FS. The caller must call Close.
func NewFreer(cfg FreerConfig) *Freer {
	cfg.UnitBytes = cmp.Or(cfg.UnitBytes, vfs.TruncateUnit())
	if cfg.Go == nil {
		cfg.Go = func(job func()) { go job() }
	}

	f := &Freer{FS: cfg.FS, cfg: cfg, failed: map[string]error{}}
	f.ctx, f.close = context.WithCancel(context.Background())
	f.emptied.L = &f.mu
	return f
}

// Remove implements vfs.FS. The space of a large file becomes free only afterward. If many such
// files are waiting for that, Remove takes the steps itself, without rests.
func (f *Freer) Remove(name string) error {
	file := f.openIfLarge(name)
	err := f.FS.Remove(name)
	if file == nil {
		return err
	}

	// Without the sync, a power loss could bring the name back, but not the file's end.
	if err != nil || !f.syncRemoval(name) {
		_ = file.Close() // nothing was written
		return err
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
	if f.hurries() {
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

// hurries reports whether files are to be freed at once.
func (f *Freer) hurries() bool { return f.ctx.Err() != nil || f.cfg.Pacer.nearlyFull() }

// syncRemoval makes the removal of a file durable, and reports whether that has succeeded.
func (f *Freer) syncRemoval(name string) bool {
	dir := filepath.Dir(name)
	err := f.FS.SyncDir(dir)
	if err == nil {
		return true
	}
	if failed, ok := errors.AsType[*fs.PathError](err); ok && failed.Op == "open" {
		return false // for example at the open file limit, which says nothing about the disk
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed[dir] = err
	return false
}

// SyncDir implements vfs.FS.
func (f *Freer) SyncDir(dir string) error {
	err := f.FS.SyncDir(dir)
	dir = filepath.Clean(dir)

	f.mu.Lock()
	defer f.mu.Unlock()
	if earlier := f.failed[dir]; earlier != nil {
		delete(f.failed, dir)
		return errors.Join(err, earlier)
	}
	return err
}

// BulkSync implements vfs.BulkSyncer.
func (f *Freer) BulkSync(dir string) func() error { return vfs.BulkSync(f.FS, dir) }

// enqueue leaves a file to the background job, and reports whether there was room for it.
func (f *Freer) enqueue(file *freeFile) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.queue) >= freeingFilesMax {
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
	_ = task.Step() // after Close, the remaining files take one step each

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

	if !f.hurries() {
		f.turn.Lock()
		defer f.turn.Unlock()
		more = f.shorten(file)
	}
	if !more {
		_ = file.Close() // this frees the remainder, unless somebody else has the file
		file.size = 0
	}
	return more
}

// shorten frees the end of a file, and reports whether it has. The steps only spread the cost of the
// removal, so an error just ends them.
func (f *Freer) shorten(file *freeFile) bool {
	// An operator's hard link or another program's read must find the whole file. A file without a
	// name gets no new readers, so one check is enough.
	if !file.shortened && !file.IsOrphan() {
		return false
	}
	file.shortened = true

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

// Close frees the waiting files at once, and returns when that is done. The Freer remains usable,
// but takes no more steps.
func (f *Freer) Close() {
	f.close()
	f.Wait()
}
