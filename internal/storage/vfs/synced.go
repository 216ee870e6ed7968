//go:build linux || darwin

package vfs

import (
	"errors"

	"github.com/oncemq/oncemq/internal/sys/aio"
)

// syncedWriter is a File with a cheaper way to write and sync. A wrapper that lacks the method sees
// a WriteAt and a SyncData.
type syncedWriter interface {
	writeSynced(p []byte, off int64) error
}

// WriteSynced writes all of p at off and makes those bytes durable, but not necessarily earlier
// writes. After an error any part may have been written. It is meant for a file with BypassCache.
func WriteSynced(f File, p []byte, off int64) error {
	if w, ok := f.(syncedWriter); ok {
		return w.writeSynced(p, off)
	}
	return writeThenSync(f, p, off)
}

func writeThenSync(f File, p []byte, off int64) error {
	if _, err := f.WriteAt(p, off); err != nil {
		return err
	}
	return f.SyncData()
}

func (f osFile) writeSynced(p []byte, off int64) error {
	if !f.allowsShortcuts() {
		return writeThenSync(f, p, off)
	}
	var done bool
	err := control(f.File, "write and sync", func(fd int) (err error) {
		done, err = aio.WriteSynced(fd, p, off)
		return err
	})
	if done || err != nil {
		return err
	}
	return writeThenSync(f, p, off)
}

func (f *limitedFile) writeSynced(p []byte, off int64) error {
	return f.withHandle("write and sync", func(handle File) error {
		err := WriteSynced(handle, p, off)
		if err != nil {
			f.unsynced.Store(true)
		}
		return errors.Join(err, f.takeEvictionErr())
	})
}

func (f *watchedFile) writeSynced(p []byte, off int64) error { return WriteSynced(f.File, p, off) }

// writeSynced counts the write as part of the sync.
func (f *timedFile) writeSynced(p []byte, off int64) error {
	start := f.fs.now()
	defer func() { f.fs.observe(f.fs.now().Sub(start)) }()
	return WriteSynced(f.File, p, off)
}
