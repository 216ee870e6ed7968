package backup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// acceptLossIn stops the node, corrupts the middle of file i among those of orders/0 with a suffix,
// accepts the loss and starts the node again.
func (n *testNode) acceptLossIn(suffix string, i int) *testNode {
	n.t.Helper()
	topic, _ := n.Node().Topics().ByName("orders")
	n.stop()
	dir := fmt.Sprintf("%s/groups/%016x", dataDir, topic.Partitions[0].Group)
	files := slices.DeleteFunc(names(n.t, n.fs, dir), func(name string) bool { return !strings.HasSuffix(name, suffix) })
	whole, err := directory{fs: n.fs}.readWhole(dir + "/" + files[i])
	noError(n.t, err)
	flipBit(n.t, n.fs, dir+"/"+files[i], len(whole)/2)
	boot, err := broker.BootID()
	noError(n.t, err)
	_, err = offline.DiscardCorrupt(offline.Env{FS: n.fs, Boot: boot}, dataDir, "orders", 0, func(offline.DiscardPlan) error { return nil }, func(offline.DiscardPlan) error { return nil })
	noError(n.t, err)
	return startNode(n.t, n.fs, manualCleaning)
}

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

// To a backup, records that accept-loss has removed look like those that retention or compaction has
// deleted. It must keep them all the same.
func TestBackupKeepsRecordsAfterAcceptedLoss(t *testing.T) {
	for name, c := range map[string]struct {
		start func(*testing.T) *testNode
		lose  func(*testNode) *testNode
	}{
		"start of the backup": {func(t *testing.T) *testNode { return startFilledNode(t) }, func(n *testNode) *testNode {
			return n.acceptLossIn(".log", 0)
		}},
		"more than the backup has": {func(t *testing.T) *testNode { return startFilledNode(t) }, func(n *testNode) *testNode {
			n.produce("orders", 50)
			return n.acceptLossIn(".log", 2)
		}},
		"compacted records": {startCompactedNode, func(n *testNode) *testNode {
			return n.acceptLossIn(".prefix", 1)
		}},
		"compacted records before another pass": {startCompactedNode, func(n *testNode) *testNode {
			n = n.acceptLossIn(".prefix", 1)
			n.compact(smallFiles)
			return n
		}},
	} {
		t.Run(name, func(t *testing.T) {
			n, disk := c.start(t), memfs.New()
			records := n.backUp(disk).Records
			n = c.lose(n)
			n.wantRejectedRun(disk, ErrDiverged)
			if r, err := restore(t, disk, nil); err != nil || r.Backup.Records != records {
				t.Fatalf("the backup has %d records, %v; want %d", r.Backup.Records, err, records)
			}
			another := memfs.New()
			n.wantIntactAfterRun(another)
			n.wantIntactAfterRun(another)
		})
	}
}

func TestBackupContinuesAfterLossOfRecordsThatItLacks(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	n.produce("orders", 20)
	n = n.acceptLossIn(".log", 2)
	n.backUp(disk)
	n.trim(15, 2)
	n.backUp(disk)
	n.wantRestores(disk)
}

// A recovery raises the term of its survivor, which may have missed elections that the backup has seen.
func TestBackupKeepsRecordsAfterRecoveryOfStaleSurvivor(t *testing.T) {
	const backedUp = 50
	for term, want := range map[batch.Term]error{
		backedUp + 100:                          nil,
		backedUp - 5 + raftlog.ForcedTermJump:   ErrDiverged,
		backedUp + 2*raftlog.ForcedTermJump + 1: ErrDiverged,
	} {
		c := downloader{
			previous: storedLog{End: position{Term: backedUp, Offset: 10}},
			log:      storedLog{End: position{Term: term, Offset: 30}, LogStart: 20},
		}
		if err := c.checkNoAcceptedLoss(); !errors.Is(err, want) {
			t.Errorf("term %d: error = %v, want %v", term, err, want)
		}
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
