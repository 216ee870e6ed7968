//go:build linux || darwin

package vfs

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"math/bits"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// Only the broker's user may read client data.
const (
	filePermissions = 0o600
	dirPermissions  = 0o700
)

// maxIovecs is the kernel's limit on buffers per pwritev (IOV_MAX on Linux and macOS).
const maxIovecs = 1024

// ErrNoSpace satisfies IsDiskFull, for a write that is refused before the file system sees it.
const ErrNoSpace = unix.ENOSPC

// isTooManyOpenFiles reports whether err means that the process or system is at its open file
// limit.
func isTooManyOpenFiles(err error) bool {
	return errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE)
}

// OS returns the operating system's file system.
func OS() FS { return osFS{} }

type osFS struct{}

func (osFS) Create(name string) (File, error) {
	return openFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
}

func (osFS) Open(name string) (File, error) {
	return openFile(name, os.O_RDWR)
}

// OSForReading is OS, except that Open needs no permission to write, and its files reject writes.
func OSForReading() FS { return readingFS{} }

type readingFS struct{ osFS }

func (readingFS) Open(name string) (File, error) { return openFile(name, os.O_RDONLY) }

func (osFS) Remove(name string) error { return os.Remove(name) }

func (osFS) Rename(oldName, newName string) error { return os.Rename(oldName, newName) }

func (osFS) Link(oldName, newName string) error { return os.Link(oldName, newName) }

func (osFS) MkdirAll(name string) error { return os.MkdirAll(name, dirPermissions) }

func (osFS) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, entry := range entries {
		names[i] = entry.Name()
	}
	return names, nil
}

func (osFS) SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	// Use fsync: fdatasync is not required to write directory entries.
	return errors.Join(d.Sync(), d.Close())
}

func (osFS) Lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, filePermissions)
	if err != nil {
		return nil, err
	}
	if err = flock(f, unix.LOCK_EX|unix.LOCK_NB); err == nil {
		return osLock{f}, nil
	}
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = &fs.PathError{Op: "lock", Path: name, Err: ErrLocked}
	}
	return nil, errors.Join(err, f.Close())
}

type osLock struct{ file *os.File }

// Close unlocks the file first. Otherwise a child process that another goroutine is starting would
// hold the lock, through its copy of the file descriptor, until it executes its program.
func (l osLock) Close() error { return errors.Join(flock(l.file, unix.LOCK_UN), l.file.Close()) }

func flock(f *os.File, how int) error {
	return control(f, "flock", func(fd int) error {
		return ignoringInterrupts(func() error { return unix.Flock(fd, how) })
	})
}

func (osFS) Space(dir string) (free, total int64, err error) {
	stat, err := statFileSystem(dir)
	if err != nil {
		return 0, 0, err
	}
	unit := blockSize(&stat)
	return blocksToBytes(stat.Bavail, unit), blocksToBytes(stat.Blocks, unit), nil
}

func (osFS) FreeInodes(dir string) (int64, error) {
	stat, err := statFileSystem(dir)
	if err != nil {
		return 0, err
	}
	if stat.Files == 0 { // Btrfs allocates inodes on demand, and counts none
		return math.MaxInt64, nil
	}
	return int64(min(stat.Ffree, math.MaxInt64)), nil
}

func statFileSystem(dir string) (stat unix.Statfs_t, _ error) {
	if err := ignoringInterrupts(func() error { return unix.Statfs(dir, &stat) }); err != nil {
		return stat, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return stat, nil
}

// blocksToBytes returns the size of blocks, capped at math.MaxInt64: some network file systems
// report 2^64 blocks.
func blocksToBytes(blocks, unit uint64) int64 {
	high, low := bits.Mul64(blocks, unit)
	if high > 0 || low > math.MaxInt64 {
		return math.MaxInt64
	}
	return int64(low)
}

// SyncShortcuts reports whether the file system of dir is known to honor the cheaper substitutes
// for fdatasync that WriteSynced and BulkSync use. It is false for any FS but that of OS.
func SyncShortcuts(fsys FS, dir string) bool {
	if _, ok := fsys.(osFS); !ok {
		return false
	}
	d, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer func() { _ = d.Close() }()
	return allowsShortcuts(d)
}

type osFile struct {
	*os.File
	// allowsShortcuts is SyncShortcuts for the file system that holds this file.
	allowsShortcuts func() bool
	// cached is read-locked by the calls that need the page cache, and locked by WriteDirect.
	cached *sync.RWMutex
}

func openFile(name string, flags int) (File, error) {
	// O_NONBLOCK has no effect on a regular file, but saves package os four calls of fcntl.
	f, err := os.OpenFile(name, flags|unix.O_NONBLOCK, filePermissions)
	if err != nil {
		return nil, err
	}
	return osFile{f, sync.OnceValue(func() bool { return allowsShortcuts(f) }), new(sync.RWMutex)}, nil
}

func (f osFile) WriteVAt(bufs [][]byte, off int64) error {
	if off < 0 {
		return &fs.PathError{Op: "pwritev", Path: f.Name(), Err: syscall.EINVAL}
	}
	return control(f.File, "pwritev", func(fd int) error {
		return writeAll(bufs, off, func(bufs [][]byte, off int64) (int, error) {
			return unix.Pwritev(fd, bufs, off)
		})
	})
}

// writeAll writes bufs at off, repeating pwritev after short writes and at the iovec limit.
func writeAll(bufs [][]byte, off int64, pwritev func(bufs [][]byte, off int64) (int, error)) error {
	for {
		for len(bufs) > 0 && len(bufs[0]) == 0 {
			bufs = bufs[1:]
		}
		if len(bufs) == 0 {
			return nil
		}
		n, err := pwritev(bufs[:min(len(bufs), maxIovecs)], off)
		if err == unix.EINTR {
			continue
		}
		if err != nil {
			return err
		}
		if n <= 0 {
			return io.ErrShortWrite
		}
		off += int64(n)
		for len(bufs) > 0 && n >= len(bufs[0]) {
			n -= len(bufs[0])
			bufs = bufs[1:]
		}
		if n == 0 {
			continue
		}
		// The write ended inside a buffer. Write its remainder separately to leave bufs unmodified.
		rest := bufs[0][n:]
		if err := writeAll([][]byte{rest}, off, pwritev); err != nil {
			return err
		}
		off += int64(len(rest))
		bufs = bufs[1:]
	}
}

func (f osFile) SendAt(socket uintptr, off int64, n int) (sent int, err error) {
	err = control(f.File, "sendfile", func(fd int) (err error) {
		f.cached.RLock()
		defer f.cached.RUnlock()
		sent, err = socketWrite(func() (int, error) { return unix.Sendfile(int(socket), fd, new(off), n) })
		return err
	})
	if errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		// the file system does not support sendfile
		return SendCopy(f, socket, off, n)
	}
	return sent, err
}

// SendCopy implements File.SendAt through a buffer, for files that sendfile cannot handle.
func SendCopy(f io.ReaderAt, socket uintptr, off int64, n int) (int, error) {
	buffer := make([]byte, min(n, 64<<10))
	n, err := f.ReadAt(buffer, off)
	if n == 0 {
		return 0, err
	}
	return socketWrite(func() (int, error) { return unix.Write(int(socket), buffer[:n]) })
}

// socketWrite calls write, retries on EINTR, and converts the result to that of File.SendAt.
func socketWrite(write func() (int, error)) (int, error) {
	for {
		switch n, err := write(); {
		case n > 0 && (err == nil || err == unix.EAGAIN || err == unix.EINTR):
			// macOS returns these errors with a partial write
			return n, nil
		case err == nil:
			return 0, io.EOF
		case err == unix.EAGAIN:
			return 0, nil
		case err != unix.EINTR:
			return 0, err
		}
	}
}

func (f osFile) Allocate(size int64) error {
	return control(f.File, "fallocate", func(fd int) error {
		if size == 0 {
			return nil // fallocate rejects size 0
		}
		return ignoringInterrupts(func() error { return allocate(fd, size) })
	})
}

func (f osFile) Reserve(off, n int64) error {
	return control(f.File, "fallocate", func(fd int) error {
		return ignoringInterrupts(func() error { return reserve(fd, off, n) })
	})
}

func (f osFile) SyncData() error {
	return control(f.File, "fdatasync", func(fd int) error {
		return ignoringInterrupts(func() error { return syncData(fd) })
	})
}

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f osFile) Allocated() (int64, error) {
	const blockBytes = 512 // the unit of st_blocks on every file system

	var stat unix.Stat_t
	err := control(f.File, "stat", func(fd int) error {
		return ignoringInterrupts(func() error { return unix.Fstat(fd, &stat) })
	})
	return stat.Blocks * blockBytes, err
}

func (f osFile) IsOrphan() bool {
	var stat unix.Stat_t
	err := control(f.File, "stat", func(fd int) error {
		if err := ignoringInterrupts(func() error { return unix.Fstat(fd, &stat) }); err != nil {
			return err
		}
		return checkOnlyOpen(fd)
	})
	return err == nil && stat.Nlink == 0
}

// control calls op with the descriptor of f. Unlike os.File.Fd, it keeps f open during the call.
func control(f *os.File, name string, op func(fd int) error) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return &fs.PathError{Op: name, Path: f.Name(), Err: err}
	}
	var opErr error
	if err := conn.Control(func(fd uintptr) { opErr = op(int(fd)) }); err != nil {
		return &fs.PathError{Op: name, Path: f.Name(), Err: fs.ErrClosed}
	}
	if opErr != nil {
		return &fs.PathError{Op: name, Path: f.Name(), Err: opErr}
	}
	return nil
}

// ignoringInterrupts retries op while it fails with EINTR.
func ignoringInterrupts(op func() error) error {
	for {
		if err := op(); err != unix.EINTR {
			return err
		}
	}
}

func (f osFile) mapStart(size int) (mapped []byte) {
	if f.allowsShortcuts() {
		_ = control(f.File, "map", func(fd int) (err error) {
			mapped, err = syscall.Mmap(fd, 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
			return err
		})
	}
	return mapped
}

func unmap(mapped []byte) error { return syscall.Munmap(mapped) }
