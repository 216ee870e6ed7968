package memfs

import (
	"math"
	"slices"
	"syscall"
)

// unlimitedPages is the size of a disk without a capacity.
const unlimitedPages = math.MaxInt64 / pageSize

// SetCapacity limits the disk to bytes, rounded down to 4 KiB pages; 0 removes the limit. An
// operation that needs more pages fails with ENOSPC, a write after writing what fits. Names, sizes
// and holes take no pages. A capacity below the current usage removes no data.
func (f *FS) SetCapacity(bytes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.capacity = bytes / pageSize
	if bytes > 0 {
		f.capacity = max(f.capacity, 1)
	}
}

// Space implements vfs.FS.
func (f *FS) Space(dir string) (free, total int64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, err := f.find("statfs", dir); err != nil {
		return 0, 0, err
	}
	pages := f.pages()
	return max(pages-f.used, 0) * pageSize, pages * pageSize, nil
}

// FreeInodes implements vfs.FS. The number of files is not limited.
func (f *FS) FreeInodes(string) (int64, error) { return math.MaxInt64, nil }

// pages returns the size of the disk in pages.
func (f *FS) pages() int64 {
	if f.capacity == 0 {
		return unlimitedPages
	}
	return f.capacity
}

// reservePages accounts for pages, or returns ENOSPC.
func (f *FS) reservePages(pages int) error {
	if int64(pages) > f.pages()-f.used {
		return syscall.ENOSPC
	}
	f.used += int64(pages)
	return nil
}

// unlink records that a file has lost a name. Its pages are freed once it has none and is not open.
func (f *FS) unlink(n *node) {
	if n.linked && f.root.contains(n) {
		return
	}

	n.removed = true
	n.removedAfter = f.removals.Total
	f.removals.Total++
	f.nameless = append(f.nameless, n)
	f.release(n)
}

func (f *FS) release(n *node) {
	if !n.removed || n.opened > 0 {
		return
	}

	f.used -= int64(n.content.usedPages())
	f.nameless = slices.DeleteFunc(f.nameless, func(other *node) bool { return other == n })
}

// usedBelow counts the pages of all files below n.
func usedBelow(n *node) int64 { return usedOnce(n, map[*node]bool{}) }

// usedOnce is usedBelow without the files in counted, to which it adds those with several names.
func usedOnce(n *node, counted map[*node]bool) int64 {
	if counted[n] {
		return 0
	}
	if n.linked {
		counted[n] = true
	}

	used := int64(n.content.usedPages())
	for _, child := range n.entries {
		used += usedOnce(child, counted)
	}
	return used
}

// usedPages counts the pages that are written or allocated.
func (c *content) usedPages() int {
	taken := c.allocated
	for _, p := range c.pages[min(c.allocated, len(c.pages)):] {
		if p != nil {
			taken++
		}
	}
	return taken
}

// missingPages counts the pages among the first n that are neither written nor allocated.
func (c *content) missingPages(n int) int {
	missing := 0
	for i := c.allocated; i < n; i++ {
		if pageAt(c.pages, i) == nil {
			missing++
		}
	}
	return missing
}
