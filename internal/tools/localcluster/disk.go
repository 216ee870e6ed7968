package localcluster

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

var errKilled = errors.New("node was killed")

// disk is one process's view of the file system. It delays or skips fsyncs, and rejects all changes
// after a kill.
type disk struct {
	vfs.FS
	noSync bool
	killed atomic.Bool

	mu      sync.Mutex
	delay   time.Duration
	changed chan struct{} // closed and replaced when delay is set
}

func newDisk(inner vfs.FS, noSync bool) *disk {
	return &disk{FS: inner, noSync: noSync, changed: make(chan struct{})}
}

// setDelay sets the delay of each fsync, including those that are waiting.
func (d *disk) setDelay(delay time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.delay = delay
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *disk) slow() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.delay > 0
}

// cut makes all later changes fail, and the fsyncs that are waiting.
func (d *disk) cut() {
	d.killed.Store(true)
	d.setDelay(0)
}

// change runs an operation that modifies the disk, unless the process was killed.
func (d *disk) change(operation func() error) error {
	if d.killed.Load() {
		return errKilled
	}
	return operation()
}

func (d *disk) sync(fsync func() error) error {
	d.awaitDelay()
	if d.noSync {
		fsync = func() error { return nil }
	}
	return d.change(fsync)
}

func (d *disk) awaitDelay() {
	for start := time.Now(); ; {
		d.mu.Lock()
		left, changed := d.delay-time.Since(start), d.changed
		d.mu.Unlock()
		if left <= 0 || d.killed.Load() {
			return
		}
		select {
		case <-time.After(left):
		case <-changed:
		}
	}
}

func (d *disk) Create(name string) (vfs.File, error) {
	if d.killed.Load() {
		return nil, errKilled
	}
	return d.wrap(d.FS.Create(name))
}

func (d *disk) Open(name string) (vfs.File, error) { return d.wrap(d.FS.Open(name)) }

func (d *disk) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return file{f, d}, nil
}

func (d *disk) Remove(name string) error {
	return d.change(func() error { return d.FS.Remove(name) })
}

func (d *disk) Rename(oldName, newName string) error {
	return d.change(func() error { return d.FS.Rename(oldName, newName) })
}

func (d *disk) MkdirAll(name string) error {
	return d.change(func() error { return d.FS.MkdirAll(name) })
}

func (d *disk) SyncDir(dir string) error {
	return d.sync(func() error { return d.FS.SyncDir(dir) })
}

type file struct {
	vfs.File
	disk *disk
}

func (f file) WriteAt(p []byte, off int64) (int, error) {
	if f.disk.killed.Load() {
		return 0, errKilled
	}
	return f.File.WriteAt(p, off)
}

func (f file) WriteVAt(bufs [][]byte, off int64) error {
	return f.disk.change(func() error { return f.File.WriteVAt(bufs, off) })
}

func (f file) Truncate(size int64) error {
	return f.disk.change(func() error { return f.File.Truncate(size) })
}

func (f file) Allocate(size int64) error {
	return f.disk.change(func() error { return f.File.Allocate(size) })
}

func (f file) Reserve(off, n int64) error {
	return f.disk.change(func() error { return f.File.Reserve(off, n) })
}

func (f file) SyncData() error { return f.disk.sync(f.File.SyncData) }
