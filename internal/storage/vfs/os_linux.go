package vfs

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// ErrFileSystemCorrupt is what ext4 and XFS call EFSCORRUPTED.
const ErrFileSystemCorrupt = unix.EUCLEAN

// syncData makes the content and size of fd durable.
func syncData(fd int) error { return unix.Fdatasync(fd) }

// allocate reserves disk space for the first size bytes of fd.
func allocate(fd int, size int64) error { return unix.Fallocate(fd, 0, 0, size) }

// reserve implements File.Reserve on the file systems that write in place. A copy-on-write file
// system may need new space for a write, whatever was allocated.
func reserve(fd int, off, n int64) error {
	var stat unix.Statfs_t
	if err := unix.Fstatfs(fd, &stat); err != nil {
		return err
	}
	if kind := uint32(stat.Type); kind != unix.EXT4_SUPER_MAGIC && kind != unix.XFS_SUPER_MAGIC && kind != unix.TMPFS_MAGIC {
		return errors.ErrUnsupported
	}
	return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, n)
}

// checkOnlyOpen fails if the file of fd is open or mapped anywhere else. Only then does the kernel
// deny a write lease, provided that this user owns the file and the file system has leases.
func checkOnlyOpen(fd int) error {
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return err
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
	return err
}

// blockSize returns the unit of the block counts in stat, in bytes.
func blockSize(stat *unix.Statfs_t) uint64 {
	if stat.Frsize > 0 {
		return uint64(stat.Frsize)
	}
	return uint64(stat.Bsize) // the file system reports no fragment size
}

// dropCache evicts the clean pages of a range of fd from the page cache. The kernel keeps a page
// that is only partly in the range.
func dropCache(fd int, off, n int64) error {
	before := off % int64(unix.Getpagesize())
	return unix.Fadvise(fd, off-before, before+n+int64(unix.Getpagesize())-1, unix.FADV_DONTNEED)
}

// allowsShortcuts reports whether f is on a file system that is known to honor RWF_DSYNC and
// syncfs.
func allowsShortcuts(f *os.File) bool {
	var stat unix.Statfs_t
	err := control(f, "fstatfs", func(fd int) error {
		return ignoringInterrupts(func() error { return unix.Fstatfs(fd, &stat) })
	})
	return err == nil && honorsShortcuts(uint32(stat.Type), kernelRelease())
}

// honorsShortcuts is allowsShortcuts for a type of file system under a kernel release.
//
// No probe can find that out, because a file system that ignores them reports success. FUSE, for
// example, completes an asynchronous direct write without a sync, whatever its flags.
//
// So did Btrfs between the Linux commits 51bd9563b678 and 8184620ae212, of which 6.1 has the second.
// Distributions backport either one, so no older release is trusted.
func honorsShortcuts(kind uint32, release string) bool {
	switch kind {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC:
		return true
	case unix.BTRFS_SUPER_MAGIC:
		return isAtLeast(release, 6, 1)
	}
	return false
}

// kernelRelease returns what `uname -r` prints, or "" if that is unknown.
func kernelRelease() string {
	var system unix.Utsname
	if unix.Uname(&system) != nil {
		return ""
	}
	return unix.ByteSliceToString(system.Release[:])
}

// isAtLeast reports whether a kernel release is known to be major.minor or later.
func isAtLeast(release string, major, minor int) bool {
	var hasMajor, hasMinor int
	_, err := fmt.Sscanf(release, "%d.%d", &hasMajor, &hasMinor)
	return err == nil && (hasMajor > major || hasMajor == major && hasMinor >= minor)
}

// BulkSync implements BulkSyncer with syncfs.
func (o osFS) BulkSync(dir string) func() error {
	if !SyncShortcuts(o, dir) || !syncfsReportsErrors(kernelRelease()) {
		return nil
	}
	return openSyncfs(dir)
}

// syncfsReportsErrors reports whether a kernel release is 5.8 or later. In earlier ones, syncfs
// succeeds after a write has failed.
func syncfsReportsErrors(release string) bool { return isAtLeast(release, 5, 8) }

// openSyncfs opens dir before the writes that are to be synced. A descriptor that is opened later
// misses the errors that another program's syncfs has already reported.
func openSyncfs(dir string) func() error {
	d, err := os.Open(dir)
	if err != nil {
		return nil
	}
	return func() error {
		// ext4 without a journal writes metadata after the cache flush of syncfs. fsync adds one.
		return errors.Join(control(d, "syncfs", unix.Syncfs), d.Sync(), d.Close())
	}
}

// setDirect sets or clears O_DIRECT, and reports whether the flag has changed.
func setDirect(fd int, on bool) (changed bool, err error) {
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil || on == (flags&unix.O_DIRECT != 0) {
		return false, err
	}
	_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags^unix.O_DIRECT)
	return err == nil, err
}
