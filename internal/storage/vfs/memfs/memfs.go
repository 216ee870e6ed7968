// Package memfs is an in-memory vfs.FS that simulates crashes.
//
// It keeps two images: the written data, which every call sees, and the durable data, which is all
// that the vfs contract guarantees after a machine crash. CrashClone returns the disk as a machine
// crash might leave it, and KillClone as a process crash leaves it. Both copy, so the original and
// its open files stay usable.
//
//  1. A page or size is durable once a SyncData of its file that started after the write has
//     returned nil.
//  2. A directory entry is durable once a SyncDir of its directory that started after the change
//     has returned nil.
//  3. A clone shares no memory that either side modifies: pages are copied on write.
//  4. used counts the written or allocated pages of all files that are named or open. It never
//     grows beyond the capacity.
package memfs

import (
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// FS is an in-memory file system. It is safe for concurrent use.
type FS struct {
	mu      sync.Mutex // guards everything reachable from here, including open files
	root    *node
	pending []change // directory changes that are not durable yet, oldest first
	locked  map[string]bool
	syncErr error // result of the next SyncData; see FailSync

	capacity int64 // in pages, 0 for unlimited; see SetCapacity
	used     int64 // in pages

	handles  int      // open Files
	nameless []*node  // the removed files that are open
	removals Removals // without what follows from nameless
}

// node is a file or a directory. A directory has entries, a file has content.
type node struct {
	entries map[string]*node // as written; nil for a file
	durable map[string]*node // as synced
	content content
	opened  int  // open Files, not counting those of the file system that this one was cloned from
	removed bool // the node has no name
	linked  bool // the node has had several names

	removedAfter int  // the number of earlier removals
	shortened    bool // the file was truncated while it had no name
}

// change is the effect of one call on directories. It becomes durable, or is lost, atomically.
type change []entry

// entry is the effect of a change on one name.
type entry struct {
	dir  *node
	name string
	to   *node // nil if the name was removed
}

// New returns an empty file system.
func New() *FS {
	return &FS{root: newDir(), locked: map[string]bool{}}
}

func newDir() *node {
	return &node{entries: map[string]*node{}, durable: map[string]*node{}}
}

func (n *node) isDir() bool { return n.entries != nil }

// clean returns the canonical absolute path. Relative paths start at the root.
func clean(name string) string {
	return filepath.Clean(string(filepath.Separator) + name)
}

// find returns the node at a path.
func (f *FS) find(op, name string) (*node, error) {
	n := f.root
	for part := range strings.SplitSeq(clean(name), string(filepath.Separator)) {
		if part == "" {
			continue
		}
		if !n.isDir() {
			return nil, &fs.PathError{Op: op, Path: name, Err: syscall.ENOTDIR}
		}
		child, ok := n.entries[part]
		if !ok {
			return nil, &fs.PathError{Op: op, Path: name, Err: syscall.ENOENT}
		}
		n = child
	}
	return n, nil
}

// parent returns the directory that contains name, and the last element of name.
func (f *FS) parent(op, name string) (*node, string, error) {
	dir, base := filepath.Split(clean(name))
	n, err := f.find(op, dir)
	if err != nil {
		return nil, "", err
	}
	if !n.isDir() {
		return nil, "", &fs.PathError{Op: op, Path: name, Err: syscall.ENOTDIR}
	}
	return n, base, nil
}

// apply applies a directory change, which is not durable yet.
func (f *FS) apply(c change) {
	for _, e := range c {
		set(e.dir.entries, e.name, e.to)
	}
	f.pending = append(f.pending, c)
}

func set(entries map[string]*node, name string, to *node) {
	if to == nil {
		delete(entries, name)
	} else {
		entries[name] = to
	}
}

// Create implements vfs.FS.
func (f *FS) Create(name string) (vfs.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	dir, base, err := f.parent("open", name)
	if err != nil {
		return nil, err
	}
	if base == "" || dir.entries[base] != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EEXIST}
	}
	n := &node{}
	f.apply(change{{dir, base, n}})
	return f.handle(name, n), nil
}

// Open implements vfs.FS.
func (f *FS) Open(name string) (vfs.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.find("open", name)
	if err != nil {
		return nil, err
	}
	if n.isDir() {
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EISDIR}
	}
	return f.handle(name, n), nil
}

func (f *FS) handle(name string, n *node) *file {
	n.opened++
	f.handles++
	return &file{fs: f, name: name, node: n, content: &n.content}
}

// Remove implements vfs.FS.
func (f *FS) Remove(name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.find("remove", name)
	if err != nil {
		return err
	}
	if len(n.entries) > 0 {
		return &fs.PathError{Op: "remove", Path: name, Err: syscall.ENOTEMPTY}
	}
	dir, base, err := f.parent("remove", name)
	if err != nil {
		return err
	}
	if base == "" {
		return &fs.PathError{Op: "remove", Path: name, Err: syscall.EBUSY}
	}
	f.apply(change{{dir, base, nil}})
	f.unlink(n)
	return nil
}

// Rename implements vfs.FS.
func (f *FS) Rename(oldName, newName string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	oldDir, oldBase, err := f.parent("rename", oldName)
	if err != nil {
		return err
	}
	newDir, newBase, err := f.parent("rename", newName)
	if err != nil {
		return err
	}
	n, err := f.find("rename", oldName)
	if err != nil {
		return err
	}
	target := newDir.entries[newBase]
	if n.isDir() && (target != nil || newDir != oldDir) || newBase == "" || target != nil && target.isDir() {
		return &fs.PathError{Op: "rename", Path: newName, Err: syscall.EEXIST}
	}
	if target == n {
		return nil
	}
	f.apply(change{{oldDir, oldBase, nil}, {newDir, newBase, n}})
	if target != nil {
		f.unlink(target)
	}
	return nil
}

// Link implements vfs.FS.
func (f *FS) Link(oldName, newName string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.find("link", oldName)
	if err != nil {
		return err
	}
	dir, base, err := f.parent("link", newName)
	if err != nil {
		return err
	}

	if base == "" || dir.entries[base] != nil {
		return &fs.PathError{Op: "link", Path: newName, Err: syscall.EEXIST}
	}
	if n.isDir() {
		return &fs.PathError{Op: "link", Path: oldName, Err: syscall.EPERM}
	}
	n.linked = true
	f.apply(change{{dir, base, n}})
	return nil
}

// contains reports whether a file has a name in the directory n or below it.
func (n *node) contains(file *node) bool {
	for _, child := range n.entries {
		if child == file || child.contains(file) {
			return true
		}
	}
	return false
}

// MkdirAll implements vfs.FS.
func (f *FS) MkdirAll(name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.root
	for part := range strings.SplitSeq(clean(name), string(filepath.Separator)) {
		if part == "" {
			continue
		}
		child := n.entries[part]
		if child == nil {
			child = newDir()
			f.apply(change{{n, part, child}})
		}
		if !child.isDir() {
			return &fs.PathError{Op: "mkdir", Path: name, Err: syscall.ENOTDIR}
		}
		n = child
	}
	return nil
}

// List implements vfs.FS.
func (f *FS) List(dir string) ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.find("open", dir)
	if err != nil {
		return nil, err
	}
	if !n.isDir() {
		return nil, &fs.PathError{Op: "readdir", Path: dir, Err: syscall.ENOTDIR}
	}
	return sortedNames(n.entries), nil
}

func sortedNames(entries map[string]*node) []string {
	return slices.Sorted(maps.Keys(entries))
}

// SyncDir implements vfs.FS.
func (f *FS) SyncDir(dir string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.find("open", dir)
	if err != nil {
		return err
	}
	if !n.isDir() {
		return nil
	}
	f.pending = slices.DeleteFunc(f.pending, func(c change) bool {
		if !slices.ContainsFunc(c, func(e entry) bool { return e.dir == n }) {
			return false
		}
		for _, e := range c {
			set(e.dir.durable, e.name, e.to)
		}
		return true
	})
	return nil
}

// Lock implements vfs.FS. A clone starts without locks.
func (f *FS) Lock(name string) (io.Closer, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	dir, base, err := f.parent("open", name)
	if err != nil {
		return nil, err
	}
	if n := dir.entries[base]; base == "" || n != nil && n.isDir() {
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EISDIR}
	}
	if dir.entries[base] == nil {
		f.apply(change{{dir, base, &node{}}})
	}
	if f.locked[clean(name)] {
		return nil, &fs.PathError{Op: "lock", Path: name, Err: vfs.ErrLocked}
	}
	f.locked[clean(name)] = true
	return &lock{fs: f, name: name}, nil
}

type lock struct {
	fs       *FS
	name     string
	released bool
}

func (l *lock) Close() error {
	l.fs.mu.Lock()
	defer l.fs.mu.Unlock()
	if l.released {
		return &fs.PathError{Op: "close", Path: l.name, Err: fs.ErrClosed}
	}
	l.released = true
	delete(l.fs.locked, clean(l.name))
	return nil
}

// FailSync makes the next SyncData of any file fail with err, as after a failed disk write: the
// file's unsynced data stays readable but no later SyncData makes it durable, unless it is written
// again.
func (f *FS) FailSync(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncErr = err
}

// PendingSyncError returns the error of FailSync that no sync has returned yet, or nil.
func (f *FS) PendingSyncError() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.syncErr
}

// BulkSync implements vfs.BulkSyncer. The function consumes the error of FailSync, and then syncs
// nothing.
func (f *FS) BulkSync(string) func() error {
	return func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if err := f.syncErr; err != nil {
			f.syncErr = nil
			return err
		}
		for _, c := range f.pending {
			for _, e := range c {
				set(e.dir.durable, e.name, e.to)
			}
		}
		f.pending = nil
		f.root.syncContents()
		return nil
	}
}

func (n *node) syncContents() {
	if !n.isDir() {
		n.content.sync()
	}
	for _, child := range n.entries {
		child.syncContents()
	}
}
