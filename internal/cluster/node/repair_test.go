package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// awaitPatched waits until these nodes have patched something, and no node knows of a fault.
func awaitPatched(c *nodetest.Corruptible, nodes ...int) {
	c.T.Helper()
	nodetest.Eventually(c.T, fmt.Sprint("patches on nodes ", nodes), func() bool {
		return !slices.ContainsFunc(nodes, func(i int) bool {
			stats := c.Nodes[i].RepairStats()
			return stats.PatchedRanges+stats.PatchedSnapshots == 0
		})
	})
	nodetest.Advance(time.Second) // the nodes look for faults and report them
	c.AwaitFaults(nil, nil)
}

// replicaID returns the ID of node i's replica of the partition.
func replicaID(c *nodetest.Corruptible, i int) seglog.ReplicaID {
	recorded, _ := c.Nodes[i].Parts().Dir.State.Group(1)
	return recorded.Replica
}

// awaitRebuilt waits until node i, and no other, has a new replica that votes.
func awaitRebuilt(c *nodetest.Corruptible, i int) {
	c.T.Helper()
	nodetest.Eventually(c.T, "the rebuild", func() bool {
		topic, _ := c.Nodes[i].Topics().ByID(c.Topic.ID)
		return replicaID(c, i) != replicaOn(int32(i+1)) && topic.Partitions[0].Settled()
	})
	c.AwaitFaults(nil, nil)
	for other := range c.Nodes {
		if other != i && replicaID(c, other) != replicaOn(int32(other+1)) {
			c.T.Errorf("node %d was rebuilt too", other+1)
		}
	}
}

// contents returns the content of each of a Raft group's files with a suffix.
func contents(t *testing.T, fs vfs.FS, group seglog.GroupID, suffix string) (all [][]byte) {
	t.Helper()
	for _, name := range nodetest.FilesOf(t, fs, group, suffix) {
		all = append(all, bytes.Clone(nodetest.Content(t, fs, name)))
	}
	return all
}

// wantPrefixes checks that the files start with their earlier contents.
func wantPrefixes(t *testing.T, before, now [][]byte) {
	t.Helper()
	for k := range before {
		if k >= len(now) || !bytes.HasPrefix(now[k], before[k]) {
			t.Errorf("file %d differs from what was written", k)
		}
	}
}

// flipRecord corrupts the nth batch of a segment.
func flipRecord(t *testing.T, fs vfs.FS, name string, n int) {
	t.Helper()
	nodetest.RewriteFile(t, fs, name, func(b []byte) []byte {
		at := 0
		for range n + 1 {
			at += bytes.Index(b[at:], []byte("record")) + 1
		}
		b[at] ^= 1
		return b
	})
}

func scrubOften(cfg *node.Config) { cfg.Settings.ScrubInterval = 5 * time.Second }

// The scrubber finds a corrupt segment and snapshot on each copy, and they are patched at cluster
// version 1 too.
func TestScrubberAndPatchHealAllCopies(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, func(cfg *node.Config) { nodetest.AtVersion1(cfg); scrubOften(cfg) }, func(t *testing.T, c *nodetest.Corruptible) {
		var logs, snapshots [3][][]byte
		for i, fs := range c.FS {
			logs[i], snapshots[i] = contents(t, fs, 1, ".log"), contents(t, fs, 1, ".base")
			flipRecord(t, fs, nodetest.FilesOf(t, fs, 1, ".log")[1], i)
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, 1, ".base")[i], func(b []byte) []byte { b[60] ^= 1; return b })
		}
		nodetest.Advance(10 * time.Second)
		awaitPatched(c, 0, 1, 2)
		var most int64
		for i, fs := range c.FS {
			wantPrefixes(t, logs[i], contents(t, fs, 1, ".log"))
			wantPrefixes(t, snapshots[i], contents(t, fs, 1, ".base"))
			got := c.Nodes[i].RepairStats()
			if got.ScrubFindings == 0 || got.PatchedEntries != 1 || got.PatchedSnapshots != 1 {
				t.Errorf("node %d: %+v, want findings, 1 entry and 1 snapshot", i+1, got)
			}
			most = max(most, got.ScrubFindings)
		}
		if most != 2 { // on the other nodes, a loan to the first may find the segment before the scrubber
			t.Errorf("at most %d findings on one node, want 2", most)
		}
		c.Produce(1)
	})
}

// Three replicas that startup rejects, and so have no leader, patch each other and are reopened. So
// do those of the metadata group.
func TestOfflineReplicasPatchEachOther(t *testing.T) {
	t.Parallel()
	oneSegment := func(cfg *node.Config) { cfg.Settings.SegmentEntries = 1000 }
	nodetest.RunCorruptibleWith(t, oneSegment, func(t *testing.T, c *nodetest.Corruptible) {
		c.StopAll()
		var logs, metadata [3][][]byte
		for i, fs := range c.FS {
			logs[i], metadata[i] = contents(t, fs, 1, ".log"), contents(t, fs, datadir.MetadataGroup, ".log")
			flipRecord(t, fs, nodetest.FilesOf(t, fs, 1, ".log")[0], i)
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, datadir.MetadataGroup, ".log")[0], func(b []byte) []byte { b[100+150*i] ^= 1; return b })
		}
		c.StartAll()
		awaitInSync(c.Cluster, 2)
		awaitPatched(c, 0, 1, 2)
		for i, fs := range c.FS {
			wantPrefixes(t, logs[i], contents(t, fs, 1, ".log"))
			wantPrefixes(t, metadata[i], contents(t, fs, datadir.MetadataGroup, ".log"))
			if replicaID(c, i) != replicaOn(int32(i+1)) || c.Logs[i].Count("metadata group is corrupt") != 1 {
				t.Errorf("node %d was rebuilt, or found no corrupt metadata:\n%s", i+1, &c.Logs[i])
			}
		}
		c.Produce(1)
	})
}

// A replica whose log no longer starts at the initial snapshot gets a lost snapshot from a peer.
func TestReplicaWithoutSnapshotBorrowsOne(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		p, _ := c.Nodes[0].Partition(c.Topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), 20); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(5 * time.Second)
		c.Stop(1)
		for _, name := range nodetest.FilesOf(t, c.FS[1], 1, ".base") {
			nodetest.RewriteFile(t, c.FS[1], name, func(b []byte) []byte { b[60] ^= 1; return b })
		}
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		awaitPatched(c, 1)
		awaitInSync(c.Cluster, 2)
		if p, _ = c.Nodes[1].Partition(c.Topic.ID, 0); p.Status().LogStart != 20 || replicaID(c, 1) != replicaOn(2) {
			t.Errorf("status = %+v, replica %x, want the same replica with log start 20", p.Status(), replicaID(c, 1))
		}
	})
}

// A corrupt tail is not patched. The replica is rebuilt, but only once the others have a leader.
func TestCorruptTailIsRebuilt(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.StopAll()
		logs := nodetest.FilesOf(t, c.FS[1], 1, ".log")
		nodetest.RewriteFile(t, c.FS[1], logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		started := make(chan error)
		go func() { started <- c.Start(0) }()
		if err := errors.Join(c.Start(1), <-started); err != nil {
			t.Fatal(err)
		}
		if nodetest.Advance(20 * time.Second); replicaID(c, 1) != replicaOn(2) || c.Nodes[1].RepairStats().PatchedRanges > 0 {
			t.Fatalf("the replica was rebuilt or patched:\n%s", &c.Logs[1])
		}
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		awaitRebuilt(c, 1)
		c.Stop(0)
		c.Produce(1)
	})
}

// The rebuild of a replica finds an entry corrupt on both others. They get it from the files that
// were set aside.
func TestRebuildBorrowsFromFilesSetAside(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, func(cfg *node.Config) { cfg.Settings.ScrubRate = 0 }, func(t *testing.T, c *nodetest.Corruptible) {
		c.Stop(1)
		logs := nodetest.FilesOf(t, c.FS[1], 1, ".log")
		nodetest.RewriteFile(t, c.FS[1], logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		nodetest.FlipFirstRecord(t, c.FS[0], 1)
		nodetest.FlipFirstRecord(t, c.FS[2], 1)
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		awaitRebuilt(c, 1)
		if _, offsets := nodetest.ReadAll(t, c.Nodes[c.Leader(c.Topic, 0)], c.Topic); len(offsets) != 30 {
			t.Errorf("the leader serves %v, want 30 batches", offsets)
		}
	})
}

// diverge restarts a node with a wrong producer state, and lets the replicas compare theirs.
func diverge(c *nodetest.Corruptible, victim int) {
	t := c.T
	t.Helper()
	c.Stop(victim)
	names := nodetest.FilesOf(t, c.FS[victim], 1, ".base")
	snap, err := snapshot.Read(c.FS[victim], names[len(names)-1], sections.Schema)
	if err != nil {
		t.Fatal(err)
	}
	table, err := dedupe.Parse(snap.Body)
	if err != nil {
		t.Fatal(err)
	}
	table.RaiseAllWatermarks()
	snap.Body = table.AppendTo(nil)
	if err := errors.Join(snapshot.Write(c.FS[victim], filepath.Dir(names[0]), snap), c.Start(victim)); err != nil {
		t.Fatal(err)
	}
	c.AwaitLeader(0)
	nodetest.Advance(node.ComparisonInterval)
	c.Produce(1) // after a checksum entry
	nodetest.Advance(2 * node.ComparisonInterval)
}

// A replica whose producer state a majority contradicts is rebuilt, also if it leads.
func TestDivergedReplicaIsRebuilt(t *testing.T) {
	t.Parallel()
	for name, victim := range map[string]int{"leader": 0, "follower": 2} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
				diverge(c, victim)
				awaitRebuilt(c, victim)
				c.Produce(1)
			})
		})
	}
}

// After a power loss, a corrupt batch beyond the recovery point that is not in the WAL looks like a
// torn write. The leader never sends it again.
func TestReplicaThatLostEntriesIsRebuilt(t *testing.T) {
	t.Parallel()
	oneSegment := func(cfg *node.Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0 }
	nodetest.RunCorruptibleWith(t, oneSegment, func(t *testing.T, c *nodetest.Corruptible) {
		c.Produce(1)
		synctest.Wait()
		c.PowerOff(2, rand.New(rand.NewPCG(1, 1)))
		flipRecord(t, c.FS[2], nodetest.FilesOf(t, c.FS[2], 1, ".log")[0], int(c.Next)-1)
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(node.ComparisonInterval)
		awaitRebuilt(c, 2)
		if !strings.Contains(c.Logs[2].String(), node.ErrLostEntries.Error()) {
			t.Errorf("the rebuild had another reason:\n%s", c.Logs[2].String())
		}
		c.Produce(1)
	})
}

// Corruption of a whole node that patching cannot repair fails the start with advice.
func TestUnpatchableNodeSaysToEmptyTheDirectory(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.Stop(2)
		logs, intact := nodetest.FilesOf(t, c.FS[2], datadir.MetadataGroup, ".log"), c.FS[2].(*memfs.FS)
		for name, corrupt := range map[string]func([]byte) []byte{
			logs[len(logs)-1]:      func(b []byte) []byte { return b[:len(b)-1] },
			stateFileOf(t, intact): func(b []byte) []byte { b[100] ^= 1; return b },
		} {
			c.FS[2] = intact.KillClone()
			nodetest.RewriteFile(t, c.FS[2], name, corrupt)
			if err := c.Start(2); !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(err.Error(), "empty the data directory") {
				t.Errorf("start with corrupt %s = %v, want ErrCorrupt with advice", name, err)
			}
		}
	})
}

// The only replica serves the records around what startup has found, keeps deleted ones deleted,
// and rejects writes.
func TestOnlyReplicaIsReadOnlyAfterCorruptStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		n := nodetest.Open(t, fs, 1)
		id, topic := nodetest.ProducerID(t, n), nodetest.Create(t, n, "payments", 1)
		for i := range batch.Sequence(10) {
			nodetest.Produce(t, n, topic, id, i)
		}
		p, _ := n.Partition(topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		nodetest.Close(t, n)
		flipRecord(t, fs, nodetest.FilesOf(t, fs, 1, ".log")[0], 5)
		before := contents(t, fs, 1, "")

		n = nodetest.Open(t, fs, 1)
		defer nodetest.Close(t, n)
		for offset := range batch.Offset(12) {
			want := map[batch.Offset]error{0: partition.ErrOutOfRange, 1: partition.ErrOutOfRange, 5: partition.ErrCorrupt, 11: partition.ErrOutOfRange}[offset]
			if err := nodetest.ReadAt(n, topic, offset); !errors.Is(err, want) {
				t.Errorf("read at %d = %v, want %v", offset, err, want)
			}
		}
		if a := nodetest.Produce(t, n, topic, id, 10); !errors.Is(a.Err, raftgroup.ErrOffline) {
			t.Errorf("produce = %+v, want ErrOffline", a)
		}
		nodetest.Advance(time.Minute)
		if l := n.Leadership(topic, 0); !l.Ready || !slices.EqualFunc(before, contents(t, fs, 1, ""), bytes.Equal) {
			t.Errorf("leadership = %+v, want a leader and unchanged files", l)
		}
	})
}

// One wrong byte in the entry that deleted records is corrected. With more, the broker warns.
func TestReadOnlyReplicaWithCorruptLogStartEntry(t *testing.T) {
	t.Parallel()
	for wrongBytes, want := range map[int]error{1: partition.ErrOutOfRange, 2: nil} {
		synctest.Test(t, func(t *testing.T) {
			fs := memfs.New()
			createFilledTopics(t, fs, nodetest.Config)
			n := nodetest.Open(t, fs, 1)
			topic := n.Topics().All()[0]
			p, _ := n.Partition(topic.ID, 0)
			if _, err := p.DeleteRecords(t.Context(), 2); err != nil {
				t.Fatal(err)
			}
			nodetest.Close(t, n)
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, 1, ".log")[0], func(b []byte) []byte {
				for i := range wrongBytes {
					b[len(b)-1-i] ^= 0x10
				}
				return b
			})
			var logs logtest.Buffer
			n = nodetest.OpenWithLog(t, fs, nodetest.Config, &logs)
			defer nodetest.Close(t, n)
			warnings := logs.Count("deleted records may be served again")
			if err := nodetest.ReadAt(n, topic, 0); !errors.Is(err, want) || warnings != wrongBytes-1 {
				t.Errorf("%d wrong bytes: read of a deleted record = %v with %d warnings, want %v", wrongBytes, err, warnings, want)
			}
		})
	}
}

// The scrubber keeps to its rate, continues its pass after restarts, and then rests for a week.
func TestScrubberContinuesAcrossRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fs, cfg := memfs.New(), nodetest.SmallSegments()
		cfg.Settings.ScrubRate = node.ScrubSegmentCost / 20 // a segment takes 20 s
		n := nodetest.OpenWith(t, fs, cfg)
		id, topic := nodetest.ProducerID(t, n), nodetest.Create(t, n, "payments", 1)
		for i := range batch.Sequence(60) {
			nodetest.Produce(t, n, topic, id, i)
			synctest.Wait()
		}
		nodetest.FlipFirstRecord(t, fs, 6)
		var runs, findings int64
		for ; n.RepairStats().ScrubCompleted == 0 && runs < 10; runs++ {
			nodetest.Advance(node.ScrubCheckInterval + 50*time.Second)
			findings += n.RepairStats().ScrubFindings
			nodetest.Close(t, n)
			n = nodetest.OpenWith(t, fs, cfg)
			synctest.Wait()
		}
		defer nodetest.Close(t, n)
		if runs < 4 || runs == 10 || findings != 1 || n.Stats().CorruptReplicas != 1 {
			t.Fatalf("%d runs found %d corrupt files, want several runs of two segments and one file", runs, findings)
		}
		if nodetest.Advance(10 * time.Minute); n.RepairStats().ScrubbedBytes != 0 {
			t.Error("a new pass has started before its time")
		}
	})
}

// Node 1 cannot open its log until node 3 lends it an entry. The attempts that failed meanwhile say
// nothing about the corruption that the opened log then reports.
func TestFailedPatchesBeforeReopeningCauseNoRebuild(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.Produce(4)
		nodetest.Advance(time.Second)
		c.Net.Isolate(c.Founders[0])
		if err := nodetest.ReadAt(c.Nodes[0], c.Topic, nodetest.FlipFirstRecord(t, c.FS[0], 0)); !errors.Is(err, partition.ErrCorrupt) {
			t.Fatalf("read of the corrupt batch = %v, want ErrCorrupt", err)
		}
		c.StopAll()
		for i := range 2 {
			logs := nodetest.FilesOf(t, c.FS[i], 1, ".log")
			flipRecord(t, c.FS[i], logs[len(logs)-1], 0)
		}
		c.MustRestart(0, 1)
		nodetest.Advance(8 * time.Second)
		c.Net.Isolate(c.Founders[0])
		c.MustRestart(2)
		nodetest.Eventually(t, "a leader", func() bool { return c.Nodes[1].Leadership(c.Topic, 0).Ready })
		c.Net.Reconnect(c.Founders[0])
		awaitPatched(c, 0, 1)
		if c.Logs[0].Count("rebuil") > 0 || replicaID(c, 0) != replicaOn(1) {
			t.Errorf("the replica was to be rebuilt:\n%s", &c.Logs[0])
		}
	})
}

// A rebuild must wait for cluster version 2, and a snapshot can correct the state before that.
func TestRebuildOfDivergedReplicaIsWithdrawnAfterSnapshot(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, nodetest.AtVersion1, func(t *testing.T, c *nodetest.Corruptible) {
		diverge(c, 2)
		n, id := c.Nodes[2], metadata.PartitionID{Topic: c.Topic.ID}
		if reason := n.RebuildReason(id); !errors.Is(reason, node.ErrDiverged) {
			t.Fatalf("reason of the pending rebuild = %v, want repair.ErrDiverged", reason)
		}
		c.Net.Isolate(c.Founders[2])
		c.Set(2, nil)
		c.Produce(20)
		p, _ := c.Nodes[0].Partition(c.Topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), -1); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(time.Second)
		c.Stop(0) // a leader keeps the segments that a follower needs
		c.Set(2, n)
		c.Net.Reconnect(c.Founders[2])
		if nodetest.Advance(node.ComparisonInterval + 5*time.Second); n.RebuildReason(id) != nil {
			t.Errorf("the rebuild is still requested:\n%s", &c.Logs[2])
		}
	})
}

// A replica whose loans are slow delays no other replica, and its lender is asked last afterward.
func TestSlowLenderDelaysOnlyOnePatch(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		other := c.Create(0, node.NewTopic{Name: "orders", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3}}})
		nodetest.Eventually(t, "node 1 leads", func() bool { return c.Leader(other, 0) == 0 })
		for i := range int32(2) {
			nodetest.ProduceAt(t, c.Nodes[0], other, 0, c.ID, i)
		}
		var slow atomic.Bool
		c.Stop(1)
		c.FS[1] = errfs.Wrap(c.FS[1], nodetest.OnOp(func(op errfs.Op) {
			if slow.Load() && op.Kind == errfs.OpRead && strings.Contains(op.Path, datadir.GroupName(1)) && strings.HasSuffix(op.Path, ".log") {
				<-time.After(node.SlowLoan) // virtual time
			}
		}))
		c.MustRestart(1)
		awaitInSync(c.Cluster, 3)
		wantPatched := func(after time.Duration, ranges int64) {
			t.Helper()
			if nodetest.Advance(after); c.Nodes[0].RepairStats().PatchedRanges != ranges {
				t.Fatalf("after %v: %+v, want %d patched ranges", after, c.Nodes[0].RepairStats(), ranges)
			}
		}
		slow.Store(true)
		_ = nodetest.ReadAt(c.Nodes[0], c.Topic, nodetest.FlipFirstRecord(t, c.FS[0], 0))
		wantPatched(node.SlowLoan/4, 0)
		flipRecord(t, c.FS[0], nodetest.FilesOf(t, c.FS[0], 2, ".log")[0], 0)
		_ = nodetest.ReadAt(c.Nodes[0], other, 0)
		wantPatched(node.SlowLoan/4, 1)
		wantPatched(2*peercall.Timeout, 2)
		_ = nodetest.ReadAt(c.Nodes[0], c.Topic, nodetest.FlipFirstRecord(t, c.FS[0], 1))
		wantPatched(node.SlowLoan/4, 3)
	})
}
