package vfs

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestBtrfsNeedsKernelThatSyncsQueuedWrites(t *testing.T) {
	for release, wantBtrfs := range map[string]bool{
		"": false, "unknown": false, "6": false, "4.19.0-27-amd64": false,
		"5.14.21-150400.24.21-default": false, "5.15.0-52-generic": false, "5.19.17": false, "6.0.7": false,
		"6.1.0-28-amd64": true, "6.12.48+deb13-amd64": true, "7.0": true,
	} {
		for kind, want := range map[uint32]bool{
			unix.BTRFS_SUPER_MAGIC: wantBtrfs,
			unix.EXT4_SUPER_MAGIC:  true,
			unix.XFS_SUPER_MAGIC:   true,
			unix.FUSE_SUPER_MAGIC:  false,
			unix.TMPFS_MAGIC:       false,
		} {
			if got := honorsShortcuts(kind, release); got != want {
				t.Errorf("honorsShortcuts(%#x, %q) = %v, want %v", kind, release, got, want)
			}
		}
	}
}

func TestSyncfsNeedsKernelThatReportsErrors(t *testing.T) {
	for release, want := range map[string]bool{
		"4.19.0-27-amd64": false, "5.4.0-216-generic": false, "5.7.19": false, "": false, "unknown": false,
		"5.8.0": true, "5.14.0-503.el9.x86_64": true, "6.1-rc2": true,
	} {
		if got := syncfsReportsErrors(release); got != want {
			t.Errorf("syncfsReportsErrors(%q) = %v, want %v", release, got, want)
		}
	}
}

func TestSyncfsOpensDirectoryBeforeTheWrites(t *testing.T) {
	if openSyncfs(filepath.Join(t.TempDir(), "missing")) != nil {
		t.Error("openSyncfs returned a function without having opened the directory")
	}
}
