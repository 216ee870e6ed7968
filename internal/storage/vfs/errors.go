//go:build linux || darwin

package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// ErrSync means that an fsync failed, or that a change of several steps stopped halfway. Writes
// since the last sync may be lost even though they are readable, and no later sync can detect that,
// so the process must exit and read its files again.
var ErrSync = errors.New("written data may not be on disk")

// ErrDiskFull means that a write ran out of disk space, or was refused to save the last of it.
// Nothing is lost: once there is space, a retry resumes where the call stopped. IsDiskFull, which
// recognizes the errors of the operating system, makes no such promise.
var ErrDiskFull = errors.New("disk is full")

// WrapDiskFull wraps an out-of-space error in ErrDiskFull, unless it came from a sync, which leaves
// the disk in an unknown state.
func WrapDiskFull(err error) error {
	if IsDiskFull(err) && !errors.Is(err, ErrSync) {
		return fmt.Errorf("%w: %w", ErrDiskFull, err)
	}
	return err
}

// IsDiskFull reports whether err means that the disk is full or the user's quota is exhausted.
func IsDiskFull(err error) bool {
	return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)
}

// unreadableErrnos are the errors by which a disk or a file system reports lost data. The page cache
// turns every failed read into EIO, but direct I/O and the metadata of XFS pass on the status of the
// block device.
var unreadableErrnos = []error{
	unix.EIO,
	unix.ENODATA,         // a medium error, such as a bad sector
	unix.EILSEQ,          // a protection error: the checksum of the device or of dm-integrity has failed
	unix.EBADMSG,         // a checksum of the file system has failed
	ErrFileSystemCorrupt, // a structure of the file system is invalid
}

// IsUnreadable reports whether err means that the disk or the file system has lost data. A lack of
// resources, or a device that is gone or does not respond, says nothing about the data.
func IsUnreadable(err error) bool {
	return err != nil && slices.ContainsFunc(unreadableErrnos, func(errno error) bool { return errors.Is(err, errno) })
}

// AsFault returns the failed call in err if IsUnreadable is true for it, and otherwise nil. The path
// of a rename is its old name.
func AsFault(err error) *fs.PathError {
	if failed, ok := errors.AsType[*fs.PathError](err); ok && IsUnreadable(failed) {
		return failed
	}
	if failed, ok := errors.AsType[*os.LinkError](err); ok && IsUnreadable(failed) {
		return &fs.PathError{Op: failed.Op, Path: failed.Old, Err: failed.Err}
	}
	return nil
}

// isUnsyncable reports whether FS.SyncDir has failed because the directory is closed to this process
// or its file system has no such call, and not because a write was lost.
func isUnsyncable(err error) bool {
	causes := []error{fs.ErrPermission, fs.ErrNotExist, errors.ErrUnsupported, unix.EINVAL, unix.EROFS, unix.EBADF, unix.ENOTTY}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}
