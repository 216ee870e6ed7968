// Package vfs is the file system interface through which all disk access goes.
//
// OS is the real implementation. vfs/memfs is an in-memory one that simulates crashes, and
// vfs/errfs injects errors. The packages above are tested against every loss that the contract
// below allows, not only those that one kernel happens to show.
//
// # Durability
//
//  1. A write, size change, creation, removal or rename is immediately visible to every process and
//     survives a process crash. It is guaranteed to survive a machine crash only after the call in
//     2 or 3 has returned nil.
//  2. File.SyncData makes the file's content and size at the time of the call durable, but not its
//     name. If it fails, any write since the last successful call may be lost even though reads
//     still return it, and a later call may succeed without writing it. The only remedy is to write
//     the same bytes again.
//  3. FS.SyncDir makes earlier creations, renames and removals in one directory durable. It covers
//     neither file contents nor the directory's own name, which is an entry of its parent.
//  4. In a machine crash, each change that is not durable survives or is lost independently: a
//     later write without an earlier one, any 4 KiB page of a write, part of a page, a size without
//     its bytes (which read as zeros), content without its name, or a name without content. Only a
//     rename is atomic: the new name refers to the old or the new file, and the old name exists
//     exactly if the rename was lost.
//
// # Concurrency and errors
//
// All FS methods are safe for concurrent use. A File allows concurrent readers and one writer; a
// read that overlaps a write may see part of it. A File must not be closed during its WriteVAt or
// SyncData. Errors are *fs.PathError or *os.LinkError, or wrap an error named here, and include the
// path.
//
// # Full disk
//
// A call that runs out of space fails with ENOSPC or EDQUOT; see IsDiskFull. A write may have
// partly succeeded.
package vfs

import (
	"errors"
	"io"
)

// ErrLocked is returned by FS.Lock if the lock is already held.
var ErrLocked = errors.New("locked by another process")

// FS is a hierarchical file system. Names are path/filepath paths.
type FS interface {
	// Create creates a file for reading and writing. It returns fs.ErrExist if the file exists.
	Create(name string) (File, error)
	// Open opens a file for reading and writing. It returns fs.ErrNotExist if the file is missing.
	Open(name string) (File, error)
	// Remove removes a file or an empty directory. Open Files of a removed file stay usable.
	Remove(name string) error
	// Rename renames a file, atomically replacing any file named newName. It also renames a
	// directory without open files within its parent, if newName does not exist.
	Rename(oldName, newName string) error
	// Link gives a file a second name, which counts as a creation. It returns fs.ErrExist if newName
	// exists. Some file systems have no links, so it is only for a file that cannot be copied.
	Link(oldName, newName string) error
	// MkdirAll creates a directory and its missing parents. Each is durable once its parent is
	// synced.
	MkdirAll(name string) error
	// List returns the base names of the entries of dir in ascending order.
	List(dir string) ([]string, error)
	// SyncDir makes creations, renames and removals in dir durable.
	SyncDir(dir string) error
	// Lock locks the file name, creating it if necessary. The lock excludes other processes and
	// other calls, which get ErrLocked. Close or process exit releases it.
	Lock(name string) (io.Closer, error)
	// Space returns the bytes available to this user, and the total bytes, of the disk that holds
	// dir.
	Space(dir string) (free, total int64, err error)
	// FreeInodes returns how many more files and directories the file system of dir can hold, or
	// math.MaxInt64 if it has no such limit.
	FreeInodes(dir string) (int64, error)
}

// File is an open file. It has no position: each call takes an offset.
type File interface {
	// ReadAt follows io.ReaderAt: a short read returns an error, io.EOF at the end of the file.
	io.ReaderAt
	// SendAt sends up to n bytes (n >= 1) at off to a non-blocking socket with sendfile. It returns
	// the number of bytes sent, 0 if the socket is full, and io.EOF at the end of the file. The
	// socket may read the file's pages later, so the bytes must never be overwritten with different
	// content. Truncate may do that too; see TruncateUnit.
	SendAt(socket uintptr, off int64, n int) (int, error)
	// WriteAt writes all of p or returns an error, after which any part may have been written.
	io.WriterAt
	// WriteVAt writes the concatenation of bufs at off or returns an error, after which any part
	// may have been written. It neither retains nor modifies bufs.
	WriteVAt(bufs [][]byte, off int64) error
	// Truncate sets the size. Added bytes read as zeros.
	Truncate(size int64) error
	// Allocate reserves disk space for the first size bytes and extends a shorter file with zeros.
	// After an error any part may have been reserved. It returns errors.ErrUnsupported if the file
	// system cannot preallocate.
	Allocate(size int64) error
	// Reserve allocates disk space for n bytes at off without changing the size, so that writing them
	// cannot fail on a full disk. Truncate may release it. After an error any part may have been
	// allocated. It returns errors.ErrUnsupported if the file system cannot promise that.
	Reserve(off, n int64) error
	// SyncData makes the content and size durable (fdatasync).
	SyncData() error
	// DropCache asks that the next read of n bytes at off come from the disk, as far as they have
	// been written to it. It is only a hint.
	DropCache(off, n int64)
	// BypassCache asks that reads and writes go straight to the disk. It is only a hint, which ends
	// at the first ReadAt or WriteAt that DirectAlignment does not suit. Writes still need SyncData.
	// WriteVAt and SendAt must not be used afterward.
	BypassCache()
	// Size returns the size in bytes.
	Size() (int64, error)
	// Allocated returns the disk space that the file takes, in bytes. That includes space beyond its
	// end, which a Truncate to its size frees.
	Allocated() (int64, error)
	// IsOrphan reports whether the file has no name left, and is not open anywhere else in any
	// process. It returns false if the file system cannot tell.
	IsOrphan() bool
	// Close releases the file without syncing it. Later calls fail with fs.ErrClosed.
	Close() error
}
