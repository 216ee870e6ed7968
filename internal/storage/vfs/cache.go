//go:build linux || darwin

package vfs

import (
	"errors"
	"unsafe"

	"golang.org/x/sys/unix"
)

// DirectAlignment is the multiple of bytes that File.BypassCache needs for offsets, lengths and
// buffer addresses.
const DirectAlignment = 4096

// AlignedBuffer returns size zero bytes at an address that suits File.BypassCache.
func AlignedBuffer(size int) []byte {
	b := make([]byte, size+DirectAlignment)
	skip := int(-uintptr(unsafe.Pointer(&b[0])) % DirectAlignment)
	return b[skip : skip+size : skip+size]
}

// TruncateUnit returns the largest piece in which Linux caches a file: 2 MiB with pages of 4 KiB.
// File.Truncate overwrites the cut part of such a piece with zeros, even if a socket has yet to send
// it after File.SendAt. A truncation to a multiple of the unit overwrites nothing.
func TruncateUnit() int64 {
	const pageTableEntryBytes, cachePagesMax = 8, 2048

	page := int64(unix.Getpagesize())
	return page * min(page/pageTableEntryBytes, cachePagesMax)
}

func (f osFile) BypassCache() { f.setDirect(true) }

// setDirect turns direct I/O on or off, and reports whether that changed anything.
func (f osFile) setDirect(on bool) (changed bool) {
	_ = control(f.File, "fcntl", func(fd int) (err error) {
		changed, err = setDirect(fd, on)
		return err
	})
	return changed
}

// ReadAt returns to the page cache if direct I/O rejects the alignment. If a page is unreadable, it
// returns all bytes before that page.
func (f osFile) ReadAt(p []byte, off int64) (int, error) {
	f.cached.RLock()
	defer f.cached.RUnlock()

	n, err := f.File.ReadAt(p, off)
	if errors.Is(err, unix.EINVAL) && f.setDirect(false) {
		n, err = f.File.ReadAt(p, off)
	}

	// Linux reads ahead in pieces of many pages, and one bad page fails every read of its piece. Once
	// the piece has left the cache, the next read starts with single pages.
	for read := 1; read > 0 && IsUnreadable(err); n += read {
		at, unit := off+int64(n), TruncateUnit()
		f.DropCache(at-at%unit, unit)
		read, err = f.File.ReadAt(p[n:], at)
	}
	return n, err
}

// WriteAt returns to the page cache if direct I/O rejects the alignment.
func (f osFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	if errors.Is(err, unix.EINVAL) && f.setDirect(false) {
		return f.File.WriteAt(p, off)
	}
	return n, err
}

func (f *limitedFile) BypassCache() {
	f.direct.Store(true)
	_ = f.withHandle("fcntl", func(handle File) error {
		handle.BypassCache()
		return nil
	})
}

func (f osFile) DropCache(off, n int64) {
	_ = control(f.File, "fadvise", func(fd int) error { return dropCache(fd, off, n) })
}

func (f *limitedFile) DropCache(off, n int64) {
	_ = f.withHandle("fadvise", func(handle File) error {
		handle.DropCache(off, n)
		return nil
	})
}
