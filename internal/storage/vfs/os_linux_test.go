package vfs

import (
	"path/filepath"
	"testing"
)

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
