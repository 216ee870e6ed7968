package backup

import (
	"errors"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// wantRejectedRun checks that a run fails, and leaves all files of the backup.
func (n *testNode) wantRejectedRun(disk vfs.FS, want error) {
	n.t.Helper()
	before := names(n.t, disk, backupDir+"/files")
	for range 2 {
		if _, err := Run(n.t.Context(), n.options(disk)); !errors.Is(err, want) {
			n.t.Fatalf("error = %v, want %v", err, want)
		}
	}
	if after := names(n.t, disk, backupDir+"/files"); !slices.Equal(after, before) {
		n.t.Fatalf("files = %v, want %v", after, before)
	}
}

// Only the files of a first run that was interrupted may be removed without a manifest.
func TestRunKeepsFilesWhoseManifestIsLost(t *testing.T) {
	n, other, disk := startFilledNode(t), startFilledNode(t), memfs.New()
	n.backUp(disk)
	recording, left := crashes(disk.KillClone())
	n.backUp(recording)
	for _, lost := range append(*left, disk.CrashClone(0, nil)) {
		noError(t, lost.Remove(backupDir+"/"+manifestName))
		n.wantRejectedRun(lost, ErrCorrupt)
		other.wantRejectedRun(lost, ErrCorrupt)
	}
}
