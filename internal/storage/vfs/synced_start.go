//go:build linux || darwin

package vfs

import (
	"errors"
	"io/fs"

	"github.com/oncemq/oncemq/internal/sys/aio"
)

// SyncedWrite is a call of WriteSynced whose caller does not wait.
type SyncedWrite struct {
	Submitter *aio.Submitter
	Bytes     []byte
	Offset    int64
	// Ended is called on the Submitter's loop. If done is false and err is nil, the system has not taken
	// all of the write, and WriteSynced has to repeat it.
	Ended func(done bool, err error)
}

// syncedStarter is a File that may be able to start a SyncedWrite.
type syncedStarter interface {
	StartSynced(w SyncedWrite) bool
}

// StartSynced starts w on f, and reports whether it did. Otherwise the caller has to use WriteSynced.
func StartSynced(f File, w SyncedWrite) bool {
	starter, ok := f.(syncedStarter)
	return ok && starter.StartSynced(w)
}

// StartSynced implements syncedStarter.
func (f osFile) StartSynced(w SyncedWrite) (started bool) {
	ended := func(done bool, err error) {
		if err != nil {
			err = &fs.PathError{Op: "write and sync", Path: f.Name(), Err: err}
		}
		w.Ended(done, err)
	}

	// The kernel keeps the file open until the write has ended.
	_ = control(f.File, "write and sync", func(fd int) error {
		started = f.allowsShortcuts() && w.Submitter.Start(fd, w.Bytes, w.Offset, ended)
		return nil
	})
	return started
}

func (f *limitedFile) StartSynced(w SyncedWrite) (started bool) {
	ended := w.Ended
	w.Ended = func(done bool, err error) {
		if !done {
			f.unsynced.Store(true)
		}
		ended(done, errors.Join(err, f.takeEvictionErr()))
	}

	// Opening an evicted file again could block.
	if !f.use.TryRLock() {
		return false
	}
	defer f.use.RUnlock()
	if f.handle == nil || f.closed {
		return false
	}
	f.recent.Store(true)
	f.used.Store(true)
	return StartSynced(f.handle, w)
}

func (f *watchedFile) StartSynced(w SyncedWrite) bool { return StartSynced(f.File, w) }

func (f *timedFile) StartSynced(w SyncedWrite) bool {
	start, ended := f.fs.now(), w.Ended
	w.Ended = func(done bool, err error) {
		f.fs.observe(f.fs.now().Sub(start))
		ended(done, err)
	}
	return StartSynced(f.File, w)
}
