package errfs

import (
	"io/fs"
	"slices"
	"sync"
	"syscall"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// MediumErrnos are the errors with which Linux reports that stored data is lost.
var MediumErrnos = []syscall.Errno{syscall.EIO, vfs.ErrFileSystemCorrupt, syscall.EBADMSG, syscall.ENODATA, syscall.EILSEQ}

// BadPage is one page of a file that the disk cannot read, as after a bad sector, or a flipped bit
// on Btrfs. A read stops before the page. A write or truncation that changes only a part of it fails
// too, because the kernel must read the rest. Overwriting or truncating all of the page ends the
// fault. A BadPage follows its file through renames and links. It is safe for concurrent use.
type BadPage struct {
	errno      syscall.Errno
	start, end int64

	mu    sync.Mutex
	names []string // of the file
	gone  bool     // the fault has ended
}

// NewBadPage returns the page that holds a position of the file at path.
func NewBadPage(path string, position int64, errno syscall.Errno) *BadPage {
	start := position - position%vfs.PageBytes
	return &BadPage{errno: errno, start: start, end: start + vfs.PageBytes, names: []string{path}}
}

// Wrap returns inner with the bad page.
func (b *BadPage) Wrap(inner vfs.FS) vfs.FS { return pageFS{FS: inner, page: b} }

// Names returns the paths of the file that has the page. There are none once the page has been
// overwritten, truncated or deleted.
func (b *BadPage) Names() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.gone {
		return nil
	}
	return slices.Clone(b.names)
}

// SetReadable ends the fault or brings it back, also for open files.
func (b *BadPage) SetReadable(readable bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gone = readable
}

func (b *BadPage) isIn(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Contains(b.names, name)
}

// follow records that the name to now refers to the file at from, and that the name removed is gone.
// Any of them may be "".
func (b *BadPage) follow(from, to, removed string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	isBad := slices.Contains(b.names, from)
	b.names = slices.DeleteFunc(b.names, func(name string) bool { return name == to || name == removed })
	if isBad {
		b.names = append(b.names, to)
	}
}

// change returns the error for replacing the bytes [from, to) of the file.
func (b *BadPage) change(op, name string, from, to int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.gone || to <= b.start || b.end <= from:
	case from <= b.start && b.end <= to:
		b.gone = true
	default:
		return &fs.PathError{Op: op, Path: name, Err: b.errno}
	}
	return nil
}

// overlaps reports whether the page is still bad, and among the bytes [from, to) of the file.
func (b *BadPage) overlaps(from, to int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.gone && max(from, b.start) < min(to, b.end)
}

type pageFS struct {
	vfs.FS
	page *BadPage
}

func (f pageFS) Open(name string) (vfs.File, error) {
	file, err := f.FS.Open(name)
	if err != nil || !f.page.isIn(name) {
		return file, err
	}
	return pageFile{File: file, name: name, page: f.page}, nil
}

func (f pageFS) Remove(name string) error {
	err := f.FS.Remove(name)
	if err == nil {
		f.page.follow("", "", name)
	}
	return err
}

func (f pageFS) Rename(oldName, newName string) error {
	err := f.FS.Rename(oldName, newName)
	if err == nil {
		f.page.follow(oldName, newName, oldName)
	}
	return err
}

func (f pageFS) Link(oldName, newName string) error {
	err := f.FS.Link(oldName, newName)
	if err == nil {
		f.page.follow(oldName, newName, "")
	}
	return err
}

type pageFile struct {
	vfs.File
	name string
	page *BadPage
}

// readable returns how many of n bytes at off precede the page, and an error if that is not all.
func (f pageFile) readable(off int64, n int) (int, error) {
	size, err := f.Size()
	if err != nil || !f.page.overlaps(off, min(off+int64(n), size)) {
		return n, err
	}
	return int(max(f.page.start-off, 0)), &fs.PathError{Op: string(OpRead), Path: f.name, Err: f.page.errno}
}

func (f pageFile) ReadAt(p []byte, off int64) (int, error) {
	n, fault := f.readable(off, len(p))
	n, err := f.File.ReadAt(p[:n], off)
	if fault != nil {
		return n, fault
	}
	return n, err
}

func (f pageFile) SendAt(socket uintptr, off int64, n int) (int, error) {
	n, fault := f.readable(off, n)
	if n == 0 {
		return 0, fault
	}
	return f.File.SendAt(socket, off, n)
}

func (f pageFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.page.change(string(OpWrite), f.name, off, off+int64(len(p))); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

func (f pageFile) WriteVAt(bufs [][]byte, off int64) error {
	_, err := f.WriteAt(slices.Concat(bufs...), off)
	return err
}

func (f pageFile) Truncate(size int64) error {
	if old, err := f.Size(); err != nil || old == size {
		return err
	}
	if err := f.page.change(string(OpTruncate), f.name, size, f.page.end); err != nil {
		return err
	}
	return f.File.Truncate(size)
}
