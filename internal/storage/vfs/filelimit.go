package vfs

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// LimitOpenFiles returns a file system that keeps at most files handles open on inner. To open
// another, it closes a handle that was not used recently and reopens that file by name on its next
// use, so a log with hundreds of segments needs descriptors only for those in use. If all handles
// are in use, it exceeds the limit instead of waiting. If inner fails with EMFILE or ENFILE, it
// closes idle handles and retries.
//
// The FS contract still holds:
//
//  1. A handle with unsynced writes is synced before it is closed, because a later I/O error would
//     be lost. The next SyncData returns the error of that sync. But see MarkDerived.
//  2. A File whose name was removed or replaced keeps its handle. Files must be renamed and removed
//     only through this file system.
func LimitOpenFiles(inner FS, files int) FS {
	b := &limitedFS{FS: inner, max: files, named: map[string][]*limitedFile{}, locked: map[string]bool{}}
	b.unlocked.L = &b.mu
	return b
}

// limitedFS implements LimitOpenFiles. The lock order is lockNames, limitedFile.use, mu. No call to
// the inner file system holds mu, so a slow file does not delay the others.
type limitedFS struct {
	FS
	max int

	mu    sync.Mutex
	count int            // open handles, including those being opened
	open  []*limitedFile // files with a handle, unordered
	hand  int            // clock hand for eviction: an index into open
	named map[string][]*limitedFile

	locked   map[string]bool // names that are being opened, removed or renamed
	unlocked sync.Cond       // broadcast when a name leaves locked
}

// limitedFile is a File whose inner handle is closed and reopened on demand.
type limitedFile struct {
	fs *limitedFS

	// use is read-locked while an operation uses the handle, and write-locked to change the handle.
	use    sync.RWMutex
	name   string
	handle File // nil while evicted
	pinned bool // the name no longer leads to this file, so it cannot be evicted
	closed bool

	// Guarded by limitedFS.mu, with use at least read-locked.
	slot        int   // index in limitedFS.open
	evictionErr error // error of a sync on eviction; the next SyncData returns it

	unsynced atomic.Bool // written since the last sync
	recent   atomic.Bool // used since the clock hand last passed
	used     atomic.Bool // used since the last CloseIdle
	derived  atomic.Bool // see MarkDerived
	direct   atomic.Bool // BypassCache was called
}

// lockNames locks clean file names. It takes all of them at once, so two renames cannot deadlock.
func (b *limitedFS) lockNames(names ...string) (unlock func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for slices.ContainsFunc(names, func(name string) bool { return b.locked[name] }) {
		b.unlocked.Wait()
	}
	for _, name := range names {
		b.locked[name] = true
	}
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, name := range names {
			delete(b.locked, name)
		}
		b.unlocked.Broadcast()
	}
}

func (b *limitedFS) Create(name string) (File, error) {
	return b.openNew(name, b.FS.Create)
}

func (b *limitedFS) Open(name string) (File, error) {
	return b.openNew(name, b.FS.Open)
}

func (b *limitedFS) openNew(name string, open func(string) (File, error)) (File, error) {
	f := &limitedFile{fs: b, name: filepath.Clean(name)}
	defer b.lockNames(f.name)()
	f.use.Lock()
	defer f.use.Unlock()
	if err := b.openHandle(f, open); err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.named[f.name] = append(b.named[f.name], f)
	return f, nil
}

// openHandle opens the handle of f. The caller must write-lock f.use.
func (b *limitedFS) openHandle(f *limitedFile, open func(string) (File, error)) error {
	defer invariant.NoPanic("opening and evicting file handles")

	b.mu.Lock()
	defer b.mu.Unlock()
	for b.count >= b.max && b.evictOne() {
	}
	b.count++
	b.mu.Unlock()
	reopen := func() (File, error) {
		handle, err := open(f.name)
		if err == nil && f.direct.Load() {
			handle.BypassCache()
		}
		return handle, err
	}
	handle, err := reopen()
	b.mu.Lock()
	for isTooManyOpenFiles(err) && b.evictOne() {
		b.mu.Unlock()
		handle, err = reopen()
		b.mu.Lock()
	}
	if err != nil {
		b.count--
		return err
	}
	f.handle, f.slot = handle, len(b.open)
	f.recent.Store(true)
	f.used.Store(true)
	b.open = append(b.open, f)
	return nil
}

// evictOne closes a handle that was not used since the clock hand last passed, and reports whether
// it found one. The caller must hold mu, which is released during I/O.
func (b *limitedFS) evictOne() bool {
	f := b.findIdle()
	if f != nil {
		b.evict(f)
	}
	return f != nil
}

// evict closes the handle of f and unlocks f.use. The caller must hold mu, which is released during
// I/O.
func (b *limitedFS) evict(f *limitedFile) {
	b.removeOpen(f)
	b.mu.Unlock()
	var err error
	if f.unsynced.Swap(false) && !f.derived.Load() {
		err = f.handle.SyncData()
	}
	err = errors.Join(err, f.handle.Close())
	b.mu.Lock()
	f.handle, f.evictionErr = nil, errors.Join(f.evictionErr, err)
	f.use.Unlock()
}

// findIdle returns an evictable file with its use write-locked, or nil. It does not wait for files
// in use. Files that need no sync go first, since the caller would wait for the sync.
func (b *limitedFS) findIdle() *limitedFile {
	passed := 0
	for step := range 3 * len(b.open) {
		b.hand = (b.hand + 1) % len(b.open) // open may have shrunk
		f := b.open[b.hand]
		if f.recent.Swap(false) {
			continue
		}
		if f.needsSync() && passed < maxPassedUnsynced && step < 2*len(b.open) {
			passed++
			continue
		}
		if !f.use.TryLock() {
			continue
		}
		if !f.pinned {
			return f
		}
		f.use.Unlock()
	}
	return nil
}

// maxPassedUnsynced limits the search for a handle that can be closed without a sync. It takes far
// less time than one sync.
const maxPassedUnsynced = 256

func (f *limitedFile) needsSync() bool { return f.unsynced.Load() && !f.derived.Load() }

// removeOpen removes f from b.open. The caller must hold mu.
func (b *limitedFS) removeOpen(f *limitedFile) {
	last := len(b.open) - 1
	b.open[f.slot] = b.open[last]
	b.open[f.slot].slot = f.slot
	b.open[last] = nil
	b.open = b.open[:last]
	b.count--
}

func (b *limitedFS) Remove(name string) error {
	from := filepath.Clean(name)
	defer b.lockNames(from)()
	return b.rename(from, "", func() error { return b.FS.Remove(name) })
}

func (b *limitedFS) Rename(oldName, newName string) error {
	from, to := filepath.Clean(oldName), filepath.Clean(newName)
	defer b.lockNames(from, to)()
	if from == to {
		return b.FS.Rename(oldName, newName)
	}
	return b.rename(from, to, func() error { return b.FS.Rename(oldName, newName) })
}

// rename runs do, which renames from to to, or removes from if to is "". Files that lose their name
// keep their handles. The caller has locked both names, so no new file can get either.
func (b *limitedFS) rename(from, to string, do func() error) error {
	b.mu.Lock()
	moved, replaced := slices.Clone(b.named[from]), slices.Clone(b.named[to])
	b.mu.Unlock()
	if to == "" {
		moved, replaced = nil, moved
	}
	for _, f := range slices.Concat(moved, replaced) {
		f.use.Lock()
		defer f.use.Unlock()
	}
	for _, f := range replaced {
		if f.handle != nil || f.closed {
			continue
		}
		if err := b.openHandle(f, b.FS.Open); err != nil {
			return err
		}
	}
	if err := do(); err != nil {
		return err
	}
	for _, f := range replaced {
		f.pinned = true
	}
	for _, f := range moved {
		f.name = to
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	still := b.named[from] // some of moved may have been closed before they were locked
	delete(b.named, from)
	delete(b.named, to)
	if to != "" && len(still) > 0 {
		b.named[to] = still
	}
	return nil
}

// withHandle calls do with the handle, which stays open during the call.
func (f *limitedFile) withHandle(op string, do func(File) error) error {
	f.use.RLock()
	if f.handle != nil && !f.closed {
		defer f.use.RUnlock()
		if !f.recent.Load() || !f.used.Load() {
			f.recent.Store(true)
			f.used.Store(true)
		}
		return do(f.handle)
	}
	f.use.RUnlock()
	// Keep the write lock until do returns, or the handle could be evicted again indefinitely.
	f.use.Lock()
	defer f.use.Unlock()
	if f.closed {
		return &fs.PathError{Op: op, Path: f.name, Err: fs.ErrClosed}
	}
	if f.handle == nil {
		if err := f.fs.openHandle(f, f.fs.FS.Open); err != nil {
			return err
		}
	}
	return do(f.handle)
}

// write is withHandle for operations that modify the file.
func (f *limitedFile) write(op string, do func(File) error) error {
	return f.withHandle(op, func(handle File) error {
		// Set the flag after the write and before the handle can be evicted. If it were set first,
		// a concurrent sync could clear it without covering these bytes.
		defer f.unsynced.Store(true)
		return do(handle)
	})
}

func (f *limitedFile) ReadAt(p []byte, off int64) (n int, err error) {
	err = f.withHandle("read", func(handle File) (err error) {
		n, err = handle.ReadAt(p, off)
		return err
	})
	return n, err
}

func (f *limitedFile) SendAt(socket uintptr, off int64, n int) (sent int, err error) {
	err = f.withHandle("sendfile", func(handle File) (err error) {
		sent, err = handle.SendAt(socket, off, n)
		return err
	})
	return sent, err
}

func (f *limitedFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.write("write", func(handle File) (err error) {
		n, err = handle.WriteAt(p, off)
		return err
	})
	return n, err
}

func (f *limitedFile) WriteVAt(bufs [][]byte, off int64) error {
	return f.write("write", func(handle File) error { return handle.WriteVAt(bufs, off) })
}

func (f *limitedFile) Truncate(size int64) error {
	return f.write("truncate", func(handle File) error { return handle.Truncate(size) })
}

func (f *limitedFile) Allocate(size int64) error {
	return f.write("fallocate", func(handle File) error { return handle.Allocate(size) })
}

func (f *limitedFile) Reserve(off, n int64) error {
	return f.withHandle("fallocate", func(handle File) error { return handle.Reserve(off, n) })
}

func (f *limitedFile) SyncData() error {
	return f.withHandle("fdatasync", func(handle File) error {
		f.unsynced.Store(false)
		err := handle.SyncData()
		if err != nil {
			f.unsynced.Store(true)
		}
		return errors.Join(err, f.takeEvictionErr())
	})
}

// takeEvictionErr returns and clears the error of a sync on eviction.
func (f *limitedFile) takeEvictionErr() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	err := f.evictionErr
	f.evictionErr = nil
	return err
}

func (f *limitedFile) Size() (size int64, err error) {
	err = f.withHandle("stat", func(handle File) (err error) {
		size, err = handle.Size()
		return err
	})
	return size, err
}

func (f *limitedFile) Allocated() (bytes int64, err error) {
	err = f.withHandle("stat", func(handle File) (err error) {
		bytes, err = handle.Allocated()
		return err
	})
	return bytes, err
}

func (f *limitedFile) IsOrphan() (orphan bool) {
	_ = f.withHandle("stat", func(handle File) error {
		orphan = handle.IsOrphan()
		return nil
	})
	return orphan
}

func (f *limitedFile) Close() error {
	f.use.Lock()
	defer f.use.Unlock()
	if f.closed {
		return &fs.PathError{Op: "close", Path: f.name, Err: fs.ErrClosed}
	}
	f.closed = true
	err := f.takeEvictionErr()
	if f.handle != nil {
		err = errors.Join(err, f.handle.Close())
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.handle != nil {
		f.fs.removeOpen(f)
	}
	if f.pinned {
		return err
	}
	others := slices.DeleteFunc(f.fs.named[f.name], func(other *limitedFile) bool { return other == f })
	f.fs.named[f.name] = others
	if len(others) == 0 {
		delete(f.fs.named, f.name)
	}
	return err
}

// CloseIdle closes the handles of a file system from LimitOpenFiles that were not used since the
// previous call. Their files stay usable. It does nothing on any other file system.
func CloseIdle(fsys FS) {
	b, ok := fsys.(*limitedFS)
	if !ok {
		return
	}
	b.mu.Lock()
	open := slices.Clone(b.open)
	b.mu.Unlock()
	for _, f := range open {
		if f.used.Swap(false) || !f.use.TryLock() {
			continue
		}
		if f.handle == nil || f.closed || f.pinned {
			f.use.Unlock()
			continue
		}
		b.mu.Lock()
		b.evict(f)
		b.mu.Unlock()
	}
}

// MarkDerived declares that the owner of f detects and repairs lost writes by itself. A file system
// from LimitOpenFiles then closes the handle without syncing it. SyncData still covers all writes,
// but may miss an I/O error that occurred while the handle was closed.
func MarkDerived(f File) {
	if limited, ok := f.(*limitedFile); ok {
		limited.derived.Store(true)
	}
}
