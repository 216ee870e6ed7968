//go:build integration

package backup

import (
	"slices"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// After a crash or an error the directory has either run's prefix, and the next run completes.
func TestRunWithPrefixSurvivesEveryFault(t *testing.T) {
	n, disk := startCompactedNode(t), memfs.New()
	before := n.backUp(disk).Records
	n.put("a", 7)
	n.put("b", 3)
	n.compact(smallFiles)
	_, after := n.table()
	check := func(disk vfs.FS) {
		t.Helper()
		if r, err := restore(t, disk, nil); err != nil || r.Backup.Records != before && r.Backup.Records != after {
			t.Fatalf("the backup has %d records, %v; want %d or %d", r.Backup.Records, err, before, after)
		}
		n.backUp(disk)
		if r, err := restore(t, disk, nil); err != nil || r.Backup.Records != after {
			t.Fatalf("after another run the backup has %d records, %v; want %d", r.Backup.Records, err, after)
		}
	}
	for i := 0; ; i++ {
		clone := disk.KillClone()
		failing, failed := failAt(clone, i, errfs.ShortWrite(3, syscall.ENOSPC))
		if _, err := Run(t.Context(), n.options(failing)); !failed() {
			break
		} else if !vfs.IsDiskFull(err) {
			t.Fatalf("operation %d failed, but the error is %v", i, err)
		}
		check(clone.KillClone())
	}
	recording, left := crashes(disk)
	n.backUp(recording)
	for _, crashed := range append(*left, disk.CrashClone(0, nil)) {
		check(crashed)
	}
}

// A data directory that has its state file is complete, after a crash and after an error.
func TestRestoreWithPrefixSurvivesEveryFault(t *testing.T) {
	n, disk := startCompactedNode(t), memfs.New()
	n.backUp(disk)
	recording, left := crashes(memfs.New())
	_, err := restore(t, disk, recording)
	noError(t, err)
	for i := 0; ; i++ {
		data := memfs.New()
		failing, failed := failAt(data, i, errfs.Fail(syscall.ENOSPC))
		if _, _ = restore(t, disk, failing); !failed() {
			break
		}
		if data = data.KillClone(); slices.ContainsFunc(names(t, data, dataDir), isState) {
			*left = append(*left, data)
		} else if _, err := restore(t, disk, data); err != nil {
			t.Fatalf("after operation %d failed: %v", i, err)
		}
	}
	for _, data := range *left {
		if slices.ContainsFunc(names(t, data, dataDir), isState) {
			wantContents(t, startNode(t, data, manualCleaning), n.contents())
		}
	}
}
