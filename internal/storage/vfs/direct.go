//go:build linux || darwin

package vfs

import "errors"

// Durability says whether the bytes of a direct write survive a machine crash.
type Durability bool

const (
	// Unsynced bytes still need File.SyncData.
	Unsynced Durability = false
	// Synced bytes are durable as after WriteSynced. Earlier writes and size changes may not be.
	Synced Durability = true
)

// directWriter is a File that can write past the page cache. A wrapper that lacks the method sees a
// WriteVAt and a SyncData.
type directWriter interface {
	writeDirect(p []byte, off int64, d Durability) error
}

// WriteDirect writes bytes that are not going to be read soon. If p and off suit DirectAlignment and
// the file system allows it, they go to the disk without passing through the page cache. Unlike
// File.BypassCache, it leaves all other calls as they are. After an error any part may have been
// written.
func WriteDirect(f File, p []byte, off int64, d Durability) error {
	if w, ok := f.(directWriter); ok {
		return w.writeDirect(p, off, d)
	}

	err := f.WriteVAt([][]byte{p}, off)
	if err == nil && d == Synced {
		err = f.SyncData()
	}
	return err
}

// writeDirect turns direct I/O on for one write. A second descriptor would need no lock, but it would
// count against the open file limit, and need a sync of its own before it is closed.
func (f osFile) writeDirect(p []byte, off int64, d Durability) error {
	// The writer does not wait for a reader, whose disk may be slow.
	if f.cached.TryLock() {
		defer f.cached.Unlock()
		if f.setDirect(true) {
			defer f.setDirect(false)
		}
	}

	if d == Synced {
		return f.writeSynced(p, off)
	}
	_, err := f.WriteAt(p, off)
	return err
}

func (f *limitedFile) writeDirect(p []byte, off int64, d Durability) error {
	return f.withHandle("write", func(handle File) error {
		err := WriteDirect(handle, p, off, d)
		if err != nil || d == Unsynced {
			f.unsynced.Store(true)
			return err
		}
		return errors.Join(err, f.takeEvictionErr())
	})
}

func (f *watchedFile) writeDirect(p []byte, off int64, d Durability) error {
	return WriteDirect(f.File, p, off, d)
}

// writeDirect counts a synced write as a sync.
func (f *timedFile) writeDirect(p []byte, off int64, d Durability) error {
	if d == Synced {
		start := f.fs.now()
		defer func() { f.fs.observe(f.fs.now().Sub(start)) }()
	}
	return WriteDirect(f.File, p, off, d)
}
