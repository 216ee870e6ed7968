package memfs

import (
	"fmt"
	"slices"
)

// Removals is what an FS has seen of files without a name. A clone starts anew.
type Removals struct {
	// Total counts the removals. The space of the first Freed of them is free.
	Total, Freed int
	// Open is the number of removed files that still take space, because they are open.
	Open int
	// Partial is how many of those have been shortened since their removal.
	Partial int
	// Steps counts the truncations that have shortened a removed file.
	Steps int
	// Unsafe describes the first of those that a reader or a crash could have revealed. In a
	// CrashClone, it describes such a file that has its name back.
	Unsafe error
}

// Removals returns what has happened to removed files so far.
func (f *FS) Removals() Removals {
	f.mu.Lock()
	defer f.mu.Unlock()

	r := f.removals
	r.Open, r.Freed = len(f.nameless), r.Total
	for _, n := range f.nameless {
		r.Freed = min(r.Freed, n.removedAfter)
		if n.shortened {
			r.Partial++
		}
	}
	return r
}

// Handles returns the number of open Files.
func (f *FS) Handles() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.handles
}

// noteShortened records that a handle is about to shorten a removed file.
func (f *FS) noteShortened(by *file) {
	n := by.node
	n.shortened = true
	f.removals.Steps++

	switch {
	case f.removals.Unsafe != nil:
	case f.mayReturn(n):
		f.removals.Unsafe = fmt.Errorf("%s was shortened before its removal was durable", by.name)
	case n.opened > 1:
		f.removals.Unsafe = fmt.Errorf("%s was shortened while it had another reader", by.name)
	}
}

// mayReturn reports whether a machine crash could give a removed file a name again.
func (f *FS) mayReturn(n *node) bool {
	return slices.ContainsFunc(f.pending, func(c change) bool {
		return slices.ContainsFunc(c, func(e entry) bool { return e.to == n || e.dir.durable[e.name] == n })
	})
}

// findShortened returns an error for a file below dir that was shortened while it had no name.
func findShortened(dir *node, path string) error {
	for _, name := range sortedNames(dir.entries) {
		switch child := dir.entries[name]; {
		case child.shortened:
			return fmt.Errorf("%s/%s is back after a crash, but was shortened", path, name)
		case child.isDir():
			if err := findShortened(child, path+"/"+name); err != nil {
				return err
			}
		}
	}
	return nil
}
