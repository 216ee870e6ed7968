package faultdisk

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const pageBytes = 4 << 10

func wholePages(bytes int64) int64 { return (bytes + pageBytes - 1) / pageBytes * pageBytes }

// meter is the real file system with a count of the space that its files take, and a limit on it.
// As on tmpfs, names take no space, and a removed file keeps its space while it is open.
type meter struct {
	vfs.FS
	read, written atomic.Int64 // bytes
	cacheOnly     atomic.Bool  // see Remote.KeepInPageCache

	mu                       sync.Mutex
	inodes                   map[string]*inode // by clean path
	used, capacity, occupied int64             // bytes
	rejected                 int64
}

// inode is the state of one file. meter.mu guards it.
type inode struct {
	space   int64 // bytes, in whole pages
	end     int64 // end of the written bytes
	synced  int64 // end at the last successful sync, or at startup
	opened  int
	removed bool
}

// newMeter returns a meter that has counted the files under dir.
func newMeter(dir string) (*meter, error) {
	m := &meter{FS: vfs.OS(), inodes: make(map[string]*inode)}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			m.inodes[path] = &inode{space: wholePages(info.Size()), end: info.Size(), synced: info.Size()}
			m.used += wholePages(info.Size())
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("measure data directory: %w", err)
	}
	return m, nil
}

func (m *meter) limit(capacity, occupied int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.capacity, m.occupied = capacity, occupied
}

// free returns the bytes left below the capacity, in whole pages. m.mu must be held.
func (m *meter) free() int64 { return max(m.capacity-m.occupied-m.used, 0) / pageBytes * pageBytes }

func (m *meter) stats() Stats {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Stats{
		ReadBytes: m.read.Load(), WrittenBytes: m.written.Load(),
		UsedBytes: m.used, FreeBytes: m.free(), Rejected: m.rejected,
	}
}

// unsynced returns the first half of what was appended to a file since its last successful sync.
func (m *meter) unsynced(name string) loss {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, ok := m.inodes[filepath.Clean(name)]
	if !ok {
		return loss{Path: name}
	}
	return loss{Path: name, Offset: n.synced, Bytes: (n.end - n.synced + 1) / 2}
}

func (m *meter) Space(dir string) (free, total int64, err error) {
	free, total, err = m.FS.Space(dir)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil || m.capacity == 0 {
		return free, total, err
	}
	return m.free(), m.capacity, nil
}

func (m *meter) Create(name string) (vfs.File, error) { return m.open(name, m.FS.Create) }

func (m *meter) Open(name string) (vfs.File, error) { return m.open(name, m.FS.Open) }

func (m *meter) open(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	name = filepath.Clean(name)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.inodes[name] == nil {
		m.inodes[name] = &inode{}
	}
	m.inodes[name].opened++
	return &meteredFile{File: f, m: m, name: name, inode: m.inodes[name]}, nil
}

func (m *meter) Remove(name string) error {
	if err := m.FS.Remove(name); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unlink(filepath.Clean(name))
	return nil
}

func (m *meter) Rename(oldName, newName string) error {
	if err := m.FS.Rename(oldName, newName); err != nil {
		return err
	}
	oldName, newName = filepath.Clean(oldName), filepath.Clean(newName)
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.inodes[oldName]
	delete(m.inodes, oldName)
	m.unlink(newName)
	if n != nil {
		m.inodes[newName] = n
	}
	return nil
}

func (m *meter) SyncDir(dir string) error {
	if m.cacheOnly.Load() {
		return nil
	}
	return m.FS.SyncDir(dir)
}

// unlink records that a name is gone. m.mu must be held.
func (m *meter) unlink(name string) {
	if n, ok := m.inodes[name]; ok {
		delete(m.inodes, name)
		n.removed = true
		m.release(n)
	}
}

// release frees the space of a file that has neither a name nor a handle. m.mu must be held.
func (m *meter) release(n *inode) {
	if n.removed && n.opened == 0 {
		m.used -= n.space
		n.space = 0
	}
}

type meteredFile struct {
	vfs.File
	m     *meter
	name  string
	inode *inode
}

// grow takes the space for the first end bytes of the file. If they do not fit, it takes what is
// free and returns ENOSPC. It returns the number of bytes that fit.
func (f *meteredFile) grow(op string, end int64) (int64, error) {
	m := f.m
	m.mu.Lock()
	defer m.mu.Unlock()
	var err error
	missing := max(wholePages(end)-f.inode.space, 0)
	if m.capacity > 0 && missing > m.free() {
		missing, err = m.free(), &fs.PathError{Op: op, Path: f.name, Err: syscall.ENOSPC}
		m.rejected++
	}
	m.used += missing
	f.inode.space += missing
	return min(end, f.inode.space), err
}

func (f *meteredFile) ReadAt(b []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(b, off)
	f.m.read.Add(int64(n))
	return n, err
}

func (f *meteredFile) SendAt(socket uintptr, off int64, n int) (int, error) {
	n, err := f.File.SendAt(socket, off, n)
	f.m.read.Add(int64(n))
	return n, err
}

func (f *meteredFile) WriteAt(b []byte, off int64) (int, error) {
	return f.write([][]byte{b}, off)
}

func (f *meteredFile) WriteVAt(bufs [][]byte, off int64) error {
	_, err := f.write(bufs, off)
	return err
}

// write writes as much of bufs as fits.
func (f *meteredFile) write(bufs [][]byte, off int64) (int, error) {
	end := off
	for _, b := range bufs {
		end += int64(len(b))
	}
	end, full := f.grow("write", end)
	if end <= off {
		return 0, full
	}
	if full != nil {
		bufs = [][]byte{slices.Concat(bufs...)[:end-off]}
	}
	if err := f.File.WriteVAt(bufs, off); err != nil {
		return 0, err
	}
	f.m.written.Add(end - off)
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	f.inode.end = max(f.inode.end, end)
	return int(end - off), full
}

func (f *meteredFile) Allocate(size int64) error {
	if _, err := f.grow("fallocate", size); err != nil {
		return err
	}
	return f.File.Allocate(size)
}

func (f *meteredFile) Reserve(off, n int64) error {
	if _, err := f.grow("fallocate", off+n); err != nil {
		return err
	}
	return f.File.Reserve(off, n)
}

func (f *meteredFile) Truncate(size int64) error {
	if err := f.File.Truncate(size); err != nil {
		return err
	}
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	n := f.inode
	freed := max(n.space-wholePages(size), 0)
	f.m.used -= freed
	n.space, n.end, n.synced = n.space-freed, min(n.end, size), min(n.synced, size)
	return nil
}

func (f *meteredFile) BypassCache() {
	if !f.m.cacheOnly.Load() {
		f.File.BypassCache()
	}
}

func (f *meteredFile) SyncData() error {
	if !f.m.cacheOnly.Load() {
		if err := f.File.SyncData(); err != nil {
			return err
		}
	}

	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	f.inode.synced = f.inode.end
	return nil
}

func (f *meteredFile) Close() error {
	err := f.File.Close()
	if errors.Is(err, fs.ErrClosed) {
		return err
	}
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	f.inode.opened--
	f.m.release(f.inode)
	return err
}
