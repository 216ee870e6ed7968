package vfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// ErrFileSystemCorrupt is the error for corrupt file system structures.
const ErrFileSystemCorrupt = unix.EIO

// syncData makes the content and size of fd durable. It uses F_FULLFSYNC, because fsync on macOS
// leaves them in the drive's cache.
func syncData(fd int) error {
	_, err := unix.FcntlInt(uintptr(fd), unix.F_FULLFSYNC, 0)
	return err
}

// allowsShortcuts returns false: macOS has no substitute for F_FULLFSYNC.
func allowsShortcuts(*os.File) bool { return false }

// allocate reserves disk space for the first size bytes of fd. F_PREALLOCATE counts from the end of
// the space already allocated and does not change the file size.
func allocate(fd int, size int64) error {
	if size < 0 {
		return unix.EINVAL
	}
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return err
	}
	if have := stat.Blocks * 512; have < size {
		store := unix.Fstore_t{Flags: unix.F_ALLOCATEALL, Posmode: unix.F_PEOFPOSMODE, Length: size - have}
		if err := unix.FcntlFstore(uintptr(fd), unix.F_PREALLOCATE, &store); err != nil {
			return err
		}
	}
	if stat.Size >= size {
		return nil
	}
	return unix.Ftruncate(fd, size)
}

// reserve fails, because APFS copies on write.
func reserve(int, int64, int64) error { return unix.ENOTSUP }

// checkOnlyOpen fails, because macOS cannot tell who else has a file open.
func checkOnlyOpen(int) error { return unix.ENOTSUP }

// blockSize returns the unit of the block counts in stat, in bytes.
func blockSize(stat *unix.Statfs_t) uint64 { return uint64(stat.Bsize) }

// dropCache does nothing: macOS cannot evict a range of a file.
func dropCache(int, int64, int64) error { return nil }

// setDirect does nothing: macOS has no O_DIRECT.
func setDirect(int, bool) (changed bool, err error) { return false, nil }
