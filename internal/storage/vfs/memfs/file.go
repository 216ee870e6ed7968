package memfs

import (
	"io"
	"io/fs"
	"slices"
	"syscall"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// pageSize is the unit in which writes survive a crash, and sectorSize the unit in which a page in
// flight is torn.
const (
	pageSize   = 4096
	sectorSize = 512
)

type page [pageSize]byte

// content is a file's bytes in both images. Pages that are nil or beyond the slice are zeros, as
// are the bytes after size in the last page.
type content struct {
	size  int64
	pages []*page
	// allocated is the number of leading pages reserved by Allocate, written or not.
	allocated int

	durableSize  int64
	durablePages []*page

	// dirty holds the pages that the next SyncData makes durable. Only these are written in place:
	// a clean page may be shared between the images and with clones, and is copied first.
	dirty     map[int]dirtyPage
	sizeDirty bool
}

// dirtyPage is the state of a dirty page.
type dirtyPage struct {
	tail bool // a write ended inside the page, so a crash may leave any prefix
}

// writable returns page i for writing in place.
func (c *content) writable(i int) *page {
	if n := i + 1 - len(c.pages); n > 0 {
		c.pages = slices.Grow(c.pages, n)[:i+1]
	}
	if _, ok := c.dirty[i]; ok && c.pages[i] != nil {
		return c.pages[i]
	}
	p := new(page)
	if c.pages[i] != nil {
		*p = *c.pages[i]
	}
	c.pages[i] = p
	c.markDirty(i, dirtyPage{})
	return p
}

func (c *content) writeAt(b []byte, off int64) {
	if len(b) == 0 {
		return // an empty write does not extend the file
	}
	for len(b) > 0 {
		i, at := int(off/pageSize), int(off%pageSize)
		n := copy(c.writable(i)[at:], b)
		b, off = b[n:], off+int64(n)
		if off%pageSize != 0 {
			c.markDirty(i, dirtyPage{tail: true})
		}
	}
	if off > min(c.size, c.durableSize) {
		c.sizeDirty = true // even if the size is unchanged: an earlier sync may have failed
	}
	c.size = max(c.size, off)
}

func (c *content) readAt(b []byte, off int64) int {
	b = b[:max(0, min(int64(len(b)), c.size-off))]
	total := len(b)
	for len(b) > 0 {
		i, at := int(off/pageSize), int(off%pageSize)
		n := min(len(b), pageSize-at)
		if p := pageAt(c.pages, i); p != nil {
			copy(b[:n], p[at:])
		} else {
			clear(b[:n])
		}
		b, off = b[n:], off+int64(n)
	}
	return total
}

func (c *content) truncate(size int64) {
	if size <= c.size {
		c.allocated = min(c.allocated, pagesOf(size))
	}
	if size == c.size {
		return
	}
	if keep := pagesOf(size); size < c.size {
		// Truncated pages must read as zeros if the file grows again, so they are dirty too.
		for i := keep; i < max(len(c.pages), len(c.durablePages)); i++ {
			c.markDirty(i, dirtyPage{})
		}
		c.pages = slices.Delete(c.pages, min(keep, len(c.pages)), len(c.pages))
		if at := size % pageSize; at != 0 && keep <= len(c.pages) {
			clear(c.writable(keep - 1)[at:])
		}
	}
	c.size, c.sizeDirty = size, true
}

// pagesOf returns the number of pages in a file of the given size.
func pagesOf(size int64) int { return int((size + pageSize - 1) / pageSize) }

func (c *content) markDirty(i int, d dirtyPage) {
	if c.dirty == nil {
		c.dirty = map[int]dirtyPage{}
	}
	c.dirty[i] = d
}

func (c *content) sync() {
	if c.sizeDirty {
		c.durableSize = c.size
		c.durablePages = slices.Clip(c.durablePages[:min(pagesOf(c.size), len(c.durablePages))])
	}
	for i := range c.dirty {
		if i >= pagesOf(c.durableSize) {
			continue
		}
		if n := i + 1 - len(c.durablePages); n > 0 {
			c.durablePages = append(c.durablePages, make([]*page, n)...)
		}
		c.durablePages[i] = pageAt(c.pages, i)
	}
	c.clearDirty()
}

func pageAt(pages []*page, i int) *page {
	if i < len(pages) {
		return pages[i]
	}
	return nil
}

// clearDirty marks everything clean, durable or not, as a failed fsync does.
func (c *content) clearDirty() {
	c.dirty, c.sizeDirty = nil, false
}

// file is an open file.
type file struct {
	fs      *FS
	name    string
	node    *node
	content *content // of node
	closed  bool
}

var _ vfs.File = (*file)(nil)

// lockAndCheck takes the lock and checks that op may run at off. The caller unlocks in either case.
func (f *file) lockAndCheck(op string, off int64) error {
	f.fs.mu.Lock()
	if off < 0 {
		return f.invalid(op)
	}
	if f.closed {
		return &fs.PathError{Op: op, Path: f.name, Err: fs.ErrClosed}
	}
	return nil
}

func (f *file) invalid(op string) error {
	return &fs.PathError{Op: op, Path: f.name, Err: syscall.EINVAL}
}

func (f *file) ReadAt(b []byte, off int64) (int, error) {
	err := f.lockAndCheck("read", off)
	defer f.fs.mu.Unlock()
	if err != nil {
		return 0, err
	}
	n := f.content.readAt(b, off)
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

func (f *file) SendAt(socket uintptr, off int64, n int) (int, error) {
	return vfs.SendCopy(f, socket, off, n)
}

func (f *file) WriteAt(b []byte, off int64) (int, error) {
	if err := f.WriteVAt([][]byte{b}, off); err != nil {
		return 0, err
	}
	return len(b), nil
}

func (f *file) WriteVAt(bufs [][]byte, off int64) error {
	err := f.lockAndCheck("write", off)
	defer f.fs.mu.Unlock()
	if err != nil {
		return err
	}
	for _, b := range bufs {
		if err := f.write(b, off); err != nil {
			return &fs.PathError{Op: "write", Path: f.name, Err: err}
		}
		off += int64(len(b))
	}
	return nil
}

// write writes page by page until the disk is full.
func (f *file) write(b []byte, off int64) error {
	for len(b) > 0 {
		i, at := int(off/pageSize), int(off%pageSize)
		if i >= f.content.allocated && pageAt(f.content.pages, i) == nil {
			if err := f.fs.reservePages(1); err != nil {
				return err
			}
		}
		n := min(len(b), pageSize-at)
		f.content.writeAt(b[:n], off)
		b, off = b[n:], off+int64(n)
	}
	return nil
}

func (f *file) Truncate(size int64) error {
	err := f.lockAndCheck("truncate", 0)
	defer f.fs.mu.Unlock()
	if err != nil {
		return err
	}
	if size < 0 {
		return f.invalid("truncate")
	}
	if f.node.removed && size < f.content.size {
		f.fs.noteShortened(f)
	}
	before := f.content.usedPages()
	f.content.truncate(size)
	f.fs.used -= int64(before - f.content.usedPages())
	return nil
}

func (f *file) Allocate(size int64) error { return f.allocate(size, true) }

// Reserve also allocates any holes before off.
func (f *file) Reserve(off, n int64) error { return f.allocate(off+n, false) }

func (f *file) allocate(size int64, extend bool) error {
	err := f.lockAndCheck("fallocate", 0)
	defer f.fs.mu.Unlock()
	if err != nil {
		return err
	}
	if size < 0 {
		return f.invalid("fallocate")
	}
	pages := pagesOf(size)
	if err := f.fs.reservePages(f.content.missingPages(pages)); err != nil {
		return &fs.PathError{Op: "fallocate", Path: f.name, Err: err}
	}
	if extend && size > f.content.size {
		f.content.truncate(size)
	}
	f.content.allocated = max(f.content.allocated, pages)
	return nil
}

func (f *file) SyncData() error {
	err := f.lockAndCheck("fdatasync", 0)
	defer f.fs.mu.Unlock()
	if err != nil {
		return err
	}
	if err := f.fs.syncErr; err != nil {
		f.fs.syncErr = nil
		f.content.clearDirty()
		return &fs.PathError{Op: "fdatasync", Path: f.name, Err: err}
	}
	f.content.sync()
	return nil
}

func (f *file) Size() (int64, error) {
	err := f.lockAndCheck("stat", 0)
	defer f.fs.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return f.content.size, nil
}

func (f *file) Allocated() (int64, error) {
	err := f.lockAndCheck("stat", 0)
	defer f.fs.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return int64(f.content.usedPages()) * pageSize, nil
}

func (f *file) IsOrphan() bool {
	err := f.lockAndCheck("stat", 0)
	defer f.fs.mu.Unlock()
	return err == nil && f.node.removed && f.node.opened == 1
}

func (f *file) Close() error {
	err := f.lockAndCheck("close", 0)
	defer f.fs.mu.Unlock()
	if err != nil {
		return err
	}
	f.closed = true
	f.node.opened--
	f.fs.handles--
	f.fs.release(f.node)
	return nil
}

// DropCache drops the clean pages in the range, which undoes the overwrites that a failed sync has
// lost. It keeps a file whose size is not durable.
func (f *file) DropCache(off, n int64) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	c := f.content
	if c.size != c.durableSize {
		return
	}
	for i := int(off / pageSize); i < min(pagesOf(off+n), len(c.pages), len(c.durablePages)); i++ {
		if _, dirty := c.dirty[i]; !dirty && c.pages[i] != nil && c.durablePages[i] != nil {
			c.pages[i] = c.durablePages[i]
		}
	}
}

// BypassCache does nothing: a write may be lost until it is synced either way.
func (f *file) BypassCache() {}
