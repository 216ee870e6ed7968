package vfs_test

import (
	"errors"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestSyncDirAndParentsSkipsOnlyUnsyncableAncestors(t *testing.T) {
	const dir = "/image/volume/data"
	for cause, skipped := range map[syscall.Errno]bool{
		syscall.EINVAL: true, syscall.EROFS: true, syscall.ENOTSUP: true, syscall.ENOSYS: true, syscall.EBADF: true,
		syscall.EACCES: true, syscall.EPERM: true, syscall.ENOENT: true, syscall.EIO: false, syscall.ENOSPC: false,
	} {
		mem := memfs.New()
		if err := errors.Join(mem.MkdirAll(dir), mem.SyncDir("/image")); err != nil {
			t.Fatal(err)
		}
		syncFailingAt := func(path string) error {
			return vfs.SyncDirAndParents(errfs.Wrap(mem, errfs.PathSuffix(path, errfs.Fail(cause))), dir)
		}
		if err := syncFailingAt(dir); !errors.Is(err, cause) {
			t.Errorf("%v in the directory itself: got %v", cause, err)
		}
		if err := syncFailingAt("/image"); (err == nil) != skipped {
			t.Errorf("%v in an ancestor: got %v, want skipped = %t", cause, err, skipped)
		}
		if _, err := mem.CrashClone(0, nil).List(dir); skipped && err != nil {
			t.Errorf("%v in an ancestor: the other ancestors were not synced: %v", cause, err)
		}
	}
}
