package vfs

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// BulkSync implements BulkSyncer with syncfs, on the local file systems that are known to honor it.
func (osFS) BulkSync(dir string) func() error {
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil {
		return nil
	}
	if kind := uint32(stat.Type); kind != unix.EXT4_SUPER_MAGIC && kind != unix.XFS_SUPER_MAGIC && kind != unix.BTRFS_SUPER_MAGIC {
		return nil
	}
	return func() error {
		d, err := os.Open(dir)
		if err != nil {
			return err
		}
		// ext4 without a journal writes metadata after the cache flush of syncfs. fsync adds one.
		return errors.Join(control(d, "syncfs", unix.Syncfs), d.Sync(), d.Close())
	}
}
