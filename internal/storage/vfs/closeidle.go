package vfs

import "slices"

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
