//go:build integration

package node_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// replicaID returns the ID of a node's replica of the partition.
func replicaID(c *nodetest.Corruptible, id int32) raftid.Replica {
	recorded, _ := c.Node(id).Parts().Dir.State.Group(1)
	return recorded.Replica
}

// Three replicas that startup rejects, and so have no leader, patch each other and are reopened. So
// do those of the metadata group.
func TestOfflineReplicasPatchEachOther(t *testing.T) {
	t.Parallel()
	oneSegment := func(cfg *node.Config) { cfg.Settings.SegmentEntries = 1000 }
	nodetest.RunCorruptibleWith(t, oneSegment, func(t *testing.T, c *nodetest.Corruptible) {
		c.StopAll()
		var logs, metadata [3][][]byte
		for id, fs := range c.Disks() {
			logs[id-1], metadata[id-1] = nodetest.Contents(t, fs, 1, ".log"), nodetest.Contents(t, fs, datadir.MetadataGroup, ".log")
			nodetest.FlipRecord(t, fs, nodetest.FilesOf(t, fs, 1, ".log")[0], id)
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, datadir.MetadataGroup, ".log")[0], func(b []byte) []byte {
				b[100+150*(id-1)] ^= 1
				return b
			})
		}
		c.StartAll()
		awaitInSync(c.Cluster, 2)
		c.AwaitPatched(1, 2, 3)
		for id, fs := range c.Disks() {
			nodetest.WantPrefixes(t, logs[id-1], nodetest.Contents(t, fs, 1, ".log"))
			nodetest.WantPrefixes(t, metadata[id-1], nodetest.Contents(t, fs, datadir.MetadataGroup, ".log"))
			if replicaID(c, id) != replicaOn(id) || c.Log(id).Count("metadata group is corrupt") != 1 {
				t.Errorf("node %d was rebuilt, or found no corrupt metadata:\n%s", id, c.Log(id))
			}
		}
		c.Produce(1)
	})
}

// A replica whose log no longer starts at the initial snapshot gets a lost snapshot from a peer.
func TestReplicaWithoutSnapshotBorrowsOne(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		p, _ := c.Node(1).Partition(c.Topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), 20); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(5 * time.Second)
		c.Stop(2)
		for _, name := range nodetest.FilesOf(t, c.Disk(2), 1, ".base") {
			nodetest.RewriteFile(t, c.Disk(2), name, func(b []byte) []byte { b[60] ^= 1; return b })
		}
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		c.AwaitPatched(2)
		awaitInSync(c.Cluster, 2)
		if p, _ = c.Node(2).Partition(c.Topic.ID, 0); p.Status().LogStart != 20 || replicaID(c, 2) != replicaOn(2) {
			t.Errorf("status = %+v, replica %x, want the same replica with log start 20", p.Status(), replicaID(c, 2))
		}
	})
}

// A snapshot can correct the state while the rebuild waits.
func TestRebuildOfDivergedReplicaIsWithdrawnAfterSnapshot(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, nodetest.HoldRebuilds, func(t *testing.T, c *nodetest.Corruptible) {
		diverge(c, 3)
		n, id := c.Node(3), metadata.PartitionID{Topic: c.Topic.ID}
		if reason := n.RebuildReason(id); !errors.Is(reason, repair.ErrDiverged) {
			t.Fatalf("reason of the pending rebuild = %v, want repair.ErrDiverged", reason)
		}
		c.Net.Isolate(c.Address(3))
		c.Set(3, nil)
		c.Produce(20)
		p, _ := c.Node(1).Partition(c.Topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), -1); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(time.Second)
		c.Stop(1) // a leader keeps the segments that a follower needs
		c.Set(3, n)
		c.Net.Reconnect(c.Address(3))
		if nodetest.Advance(repair.ChecksumComparisonInterval + 5*time.Second); n.RebuildReason(id) != nil {
			t.Errorf("the rebuild is still requested:\n%s", c.Log(3))
		}
	})
}

// A replica whose loans are slow delays no other replica, and its lender is asked last afterward.
func TestSlowLenderDelaysOnlyOnePatch(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		other := c.Create(1, node.NewTopic{Name: "orders", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3}}})
		nodetest.Eventually(t, "node 1 leads", func() bool { return c.Leader(other, 0) == 1 })
		for i := range int32(2) {
			nodetest.ProduceAt(t, c.Node(1), other, 0, c.ID, i)
		}
		var slow atomic.Bool
		c.Stop(2)
		c.SetDisk(2, errfs.Wrap(c.Disk(2), nodetest.OnOp(func(op errfs.Op) {
			if slow.Load() && op.Kind == errfs.OpRead && strings.Contains(op.Path, datadir.GroupName(1)) && strings.HasSuffix(op.Path, ".log") {
				<-time.After(repair.SlowLoan) // virtual time
			}
		})))
		c.MustRestart(2)
		awaitInSync(c.Cluster, 3)
		wantPatched := func(after time.Duration, ranges int64) {
			t.Helper()
			if nodetest.Advance(after); c.Node(1).RepairStats().PatchedRanges != ranges {
				t.Fatalf("after %v: %+v, want %d patched ranges", after, c.Node(1).RepairStats(), ranges)
			}
		}
		slow.Store(true)
		_ = nodetest.ReadAt(c.Node(1), c.Topic, nodetest.FlipFirstRecord(t, c.Disk(1), 0))
		wantPatched(repair.SlowLoan/4, 0)
		nodetest.FlipRecord(t, c.Disk(1), nodetest.FilesOf(t, c.Disk(1), 2, ".log")[0], 1)
		_ = nodetest.ReadAt(c.Node(1), other, 0)
		wantPatched(repair.SlowLoan/4, 1)
		wantPatched(2*peercall.Timeout, 2)
		_ = nodetest.ReadAt(c.Node(1), c.Topic, nodetest.FlipFirstRecord(t, c.Disk(1), 1))
		wantPatched(repair.SlowLoan/4, 3)
	})
}
