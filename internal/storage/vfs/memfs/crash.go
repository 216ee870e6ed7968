package memfs

import (
	"maps"
	"math/rand/v2"
	"slices"
)

// KillClone returns the file system as the next process would find it after a process crash: all
// writes are visible, unsynced ones are still not durable, and no lock is held.
func (f *FS) KillClone() *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := cloner{copies: map[*node]*node{}, content: (*content).clone}
	clone := &FS{root: c.copy(f.root), locked: map[string]bool{}, syncErr: f.syncErr, capacity: f.capacity}
	clone.used = usedBelow(clone.root)
	for _, ch := range f.pending {
		copied := make(change, len(ch))
		for i, e := range ch {
			copied[i] = entry{dir: c.copy(e.dir), name: e.name, to: c.copy(e.to)}
		}
		clone.pending = append(clone.pending, copied)
	}
	return clone
}

// WriteBack simulates kernel writeback: each dirty page and each changed size reaches the disk with
// probability percent. A crash after later writes may then leave these intermediate versions.
// Nothing becomes durable in the sense of SyncData. rng may be nil if percent is 100.
func (f *FS) WriteBack(percent int, rng *rand.Rand) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.root.writeBack(&lottery{percent: percent, rng: rng})
}

func (n *node) writeBack(odds *lottery) {
	for _, name := range sortedNames(n.entries) {
		if child := n.entries[name]; child.isDir() {
			child.writeBack(odds)
		} else {
			child.content.writeBack(odds)
		}
	}
}

// writeBack leaves the pages dirty, because the next sync must still cover them.
func (c *content) writeBack(odds *lottery) {
	if c.sizeDirty && odds.survives() {
		c.durableSize = c.size
		c.durablePages = slices.Clip(c.durablePages[:min(pagesOf(c.size), len(c.durablePages))])
	}
	for _, i := range slices.Sorted(maps.Keys(c.dirty)) {
		if i >= pagesOf(c.durableSize) || !odds.survives() {
			continue
		}
		if n := i + 1 - len(c.durablePages); n > 0 {
			c.durablePages = append(c.durablePages, make([]*page, n)...)
		}
		c.durablePages[i] = nil
		if p := pageAt(c.pages, i); p != nil {
			own := *p // p is still written in place
			c.durablePages[i] = &own
		}
	}
}

// CrashClone returns the file system as a machine crash might leave it. Each unsynced page, size
// and directory change survives with probability unsyncedPercent. A lost page may keep some sectors
// or, if a write ended in it, any prefix. A size may be anywhere between the old and the new one.
// Changes to the same name survive in order.
//
// 0 leaves only durable data and 100 leaves all writes; rng may be nil for both. Everything in the
// clone is durable, and no lock is held.
func (f *FS) CrashClone(unsyncedPercent int, rng *rand.Rand) *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	odds := lottery{percent: unsyncedPercent, rng: rng}
	left := f.survivors(&odds)
	c := cloner{copies: map[*node]*node{}, content: func(old *content) content { return old.crash(&odds) }, view: left}
	clone := &FS{root: c.copy(f.root), locked: map[string]bool{}, capacity: f.capacity}
	clone.used = usedBelow(clone.root)
	clone.removals.Unsafe = findShortened(clone.root, "")
	return clone
}

// survivors returns the entries that the directories with pending changes have after a crash.
func (f *FS) survivors(odds *lottery) map[*node]map[string]*node {
	type name struct {
		dir  *node
		name string
	}
	view := map[*node]map[string]*node{}
	lost := map[name]bool{}
	for _, ch := range f.pending {
		survives := odds.survives()
		for _, e := range ch {
			survives = survives && !lost[name{e.dir, e.name}]
		}
		for _, e := range ch {
			if !survives {
				lost[name{e.dir, e.name}] = true
				continue
			}
			if view[e.dir] == nil {
				view[e.dir] = maps.Clone(e.dir.durable)
			}
			set(view[e.dir], e.name, e.to)
		}
	}
	for _, ch := range f.pending {
		for _, e := range ch {
			if view[e.dir] == nil {
				view[e.dir] = e.dir.durable
			}
		}
	}
	return view
}

// cloner copies nodes, each once.
type cloner struct {
	copies  map[*node]*node
	content func(*content) content
	// view is nil to copy both images of each directory. Otherwise the copies have a single image,
	// which view provides for each directory whose images differ.
	view map[*node]map[string]*node
}

// copy copies n and its descendants in name order, so that a seed is reproducible.
func (c *cloner) copy(n *node) *node {
	if n == nil {
		return nil
	}
	if copied := c.copies[n]; copied != nil {
		return copied
	}
	copied := &node{shortened: n.shortened, linked: n.linked}
	c.copies[n] = copied
	if !n.isDir() {
		copied.content = c.content(&n.content)
		return copied
	}
	if c.view == nil {
		copied.entries, copied.durable = c.entries(n.entries), c.entries(n.durable)
		return copied
	}
	entries, differs := c.view[n]
	if !differs {
		entries = n.entries
	}
	copied.entries = c.entries(entries)
	copied.durable = maps.Clone(copied.entries)
	return copied
}

func (c *cloner) entries(old map[string]*node) map[string]*node {
	copied := make(map[string]*node, len(old))
	for _, name := range sortedNames(old) {
		copied[name] = c.copy(old[name])
	}
	return copied
}

// clone copies both images. Pages that either side may write to in place are copied.
func (c *content) clone() content {
	copied := *c
	copied.pages = slices.Clone(c.pages)
	copied.durablePages = slices.Clone(c.durablePages)
	copied.dirty = maps.Clone(c.dirty)
	for i := range copied.dirty {
		if p := pageAt(copied.pages, i); p != nil {
			own := *p
			copied.pages[i] = &own
		}
	}
	return copied
}

// crash returns the content that a machine crash leaves.
func (c *content) crash(odds *lottery) content {
	size := c.durableSize
	if c.sizeDirty {
		size = odds.between(c.durableSize, c.size)
	}
	pages := make([]*page, pagesOf(size))
	copy(pages, c.durablePages)
	for _, i := range slices.Sorted(maps.Keys(c.dirty)) {
		if i >= len(pages) {
			continue
		}
		left := new(page)
		if pages[i] != nil {
			*left = *pages[i]
		}
		written := new(page) // a truncated page is zeros
		if p := pageAt(c.pages, i); p != nil {
			written = p
		}
		odds.overwrite(left, written, c.dirty[i].tail)
		pages[i] = left
	}
	if at := size % pageSize; at != 0 && pages[len(pages)-1] != nil {
		last := *pages[len(pages)-1]
		clear(last[at:])
		pages[len(pages)-1] = &last
	}
	return content{
		size: size, pages: pages, allocated: min(c.allocated, len(pages)),
		durableSize: size, durablePages: slices.Clone(pages),
	}
}

// lottery decides which unsynced changes survive.
type lottery struct {
	percent int
	rng     *rand.Rand
}

func (c *lottery) certain() bool { return c.percent <= 0 || c.percent >= 100 }

func (c *lottery) survives() bool {
	if c.certain() {
		return c.percent >= 100
	}
	return c.rng.IntN(100) < c.percent
}

// overwrite turns old into what a crash leaves of it and the written page.
func (c *lottery) overwrite(old, written *page, tail bool) {
	switch {
	case c.survives():
		*old = *written
	case c.certain() || c.rng.IntN(2) == 0: // the write is lost entirely
	case tail && c.rng.IntN(2) == 0:
		keep := c.rng.IntN(pageSize)
		copy(old[:keep], written[:keep])
	default:
		for at := 0; at < pageSize; at += sectorSize {
			if c.rng.IntN(2) == 0 {
				copy(old[at:at+sectorSize], written[at:])
			}
		}
	}
}

// between returns the size of a file after a crash, given its durable and written sizes.
func (c *lottery) between(durable, written int64) int64 {
	switch {
	case c.survives():
		return written
	case c.certain() || c.rng.IntN(2) == 0:
		return durable
	default:
		return min(durable, written) + c.rng.Int64N(max(durable, written)-min(durable, written)+1)
	}
}
