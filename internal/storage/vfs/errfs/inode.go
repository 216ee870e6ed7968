package errfs

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// BadInode fails the operations on one file or directory. Unlike a Fault it follows that file through
// renames, and a new file of the same name is intact. It is safe for concurrent use.
type BadInode struct {
	errno syscall.Errno
	kinds []Kind

	mu   sync.Mutex
	path string // "" once the inode is gone or healed
	hits int
}

// NewBadInode returns an inode on which operations of some kinds fail, or all if none is given.
func NewBadInode(path string, errno syscall.Errno, kinds ...Kind) *BadInode {
	return &BadInode{path: path, errno: errno, kinds: kinds}
}

// Wrap returns inner with the bad inode. Each copy of a disk needs its own call.
func (b *BadInode) Wrap(inner vfs.FS) vfs.FS { return inodeFS{FS: Wrap(inner, b), inode: b} }

// Heal ends the failures, as a repair of the file system would.
func (b *BadInode) Heal() { b.MoveTo("") }

// MoveTo makes the file with a given name the bad one, or the next file to get that name.
func (b *BadInode) MoveTo(path string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.path = path
}

// Hits returns the number of operations that have failed.
func (b *BadInode) Hits() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.hits
}

// Inject implements Injector.
func (b *BadInode) Inject(op Op) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if op.Path != b.path || len(b.kinds) > 0 && !slices.Contains(b.kinds, op.Kind) {
		return nil
	}

	b.hits++
	return b.errno
}

// String implements Injector.
func (b *BadInode) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return fmt.Sprint("inode ", Fault{Kinds: b.kinds, Path: b.path, Errno: b.errno})
}

// follow records that a name has been renamed, or removed if to is "".
func (b *BadInode) follow(from, to string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.path == from:
		b.path = to
	case b.path == to:
		b.path = ""
	case filepath.Dir(b.path) == from:
		b.path = filepath.Join(to, filepath.Base(b.path))
	}
}

type inodeFS struct {
	vfs.FS
	inode *BadInode
}

func (f inodeFS) Remove(name string) error {
	err := f.FS.Remove(name)
	if err == nil {
		f.inode.follow(name, "")
	}
	return err
}

// Rename also fails if it would replace an inode that cannot be removed.
func (f inodeFS) Rename(oldName, newName string) error {
	if err := f.inode.Inject(Op{Kind: OpRemove, Path: newName}); err != nil {
		return &os.LinkError{Op: string(OpRename), Old: oldName, New: newName, Err: err}
	}

	err := f.FS.Rename(oldName, newName)
	if err == nil {
		f.inode.follow(oldName, newName)
	}
	return err
}
