//go:build integration

package repair_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// The scrubber finds a corrupt segment and snapshot on each copy, and they are patched.
func TestScrubberAndPatchHealAllCopies(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, nodetest.ScrubOften, func(t *testing.T, c *nodetest.Corruptible) {
		var logs, snapshots [3][][]byte
		for id, fs := range c.Disks() {
			logs[id-1], snapshots[id-1] = nodetest.Contents(t, fs, 1, ".log"), nodetest.Contents(t, fs, 1, ".base")
			nodetest.FlipRecord(t, fs, nodetest.FilesOf(t, fs, 1, ".log")[1], id)
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, 1, ".base")[id-1], func(b []byte) []byte { b[60] ^= 1; return b })
		}
		nodetest.Advance(10 * time.Second)
		c.AwaitPatched(1, 2, 3)
		var most int64
		for id, fs := range c.Disks() {
			nodetest.WantPrefixes(t, logs[id-1], nodetest.Contents(t, fs, 1, ".log"))
			nodetest.WantPrefixes(t, snapshots[id-1], nodetest.Contents(t, fs, 1, ".base"))
			got := c.Node(id).RepairStats()
			if got.ScrubFindings == 0 || got.PatchedEntries != 1 || got.PatchedSnapshots != 1 {
				t.Errorf("node %d: %+v, want findings, 1 entry and 1 snapshot", id, got)
			}
			most = max(most, got.ScrubFindings)
		}
		if most != 2 { // on the other nodes, a loan to the first may find the segment before the scrubber
			t.Errorf("at most %d findings on one node, want 2", most)
		}
		c.Produce(1)
	})
}

// A corrupt tail is not patched. The replica is rebuilt, but only once the others have a leader.
func TestCorruptTailIsRebuilt(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.StopAll()
		logs := nodetest.FilesOf(t, c.Disk(2), 1, ".log")
		nodetest.RewriteFile(t, c.Disk(2), logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		started := make(chan error)
		go func() { started <- c.Start(1) }()
		if err := errors.Join(c.Start(2), <-started); err != nil {
			t.Fatal(err)
		}
		if nodetest.Advance(20 * time.Second); !c.HasFirstReplica(2) || c.Node(2).RepairStats().PatchedRanges > 0 {
			t.Fatalf("the replica was rebuilt or patched:\n%s", c.Log(2))
		}
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		c.AwaitRebuilt(2)
		c.Stop(1)
		c.Produce(1)
	})
}

// The rebuild of a replica finds an entry corrupt on both others. They get it from the files that
// were set aside.
func TestRebuildBorrowsFromFilesSetAside(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, func(cfg *node.Config) { cfg.Settings.ScrubRate = 0 }, func(t *testing.T, c *nodetest.Corruptible) {
		c.Stop(2)
		logs := nodetest.FilesOf(t, c.Disk(2), 1, ".log")
		nodetest.RewriteFile(t, c.Disk(2), logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		nodetest.FlipFirstRecord(t, c.Disk(1), 1)
		nodetest.FlipFirstRecord(t, c.Disk(3), 1)
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		c.AwaitRebuilt(2)
		if _, offsets := nodetest.ReadAll(t, c.Node(c.Leader(c.Topic, 0)), c.Topic); len(offsets) != 30 {
			t.Errorf("the leader serves %v, want 30 batches", offsets)
		}
	})
}

// After a power loss, a corrupt batch beyond the recovery point that is not in the WAL looks like a
// torn write. The leader never sends it again.
func TestReplicaThatLostEntriesIsRebuilt(t *testing.T) {
	t.Parallel()
	oneSegment := func(cfg *node.Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0 }
	nodetest.RunCorruptibleWith(t, oneSegment, func(t *testing.T, c *nodetest.Corruptible) {
		c.Produce(1)
		synctest.Wait()
		c.PowerOff(3, rand.New(rand.NewPCG(1, 1)))
		nodetest.FlipRecord(t, c.Disk(3), nodetest.FilesOf(t, c.Disk(3), 1, ".log")[0], c.Next)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(repair.ChecksumComparisonInterval)
		c.AwaitRebuilt(3)
		if !strings.Contains(c.Log(3).String(), repair.ErrLostEntries.Error()) {
			t.Errorf("the rebuild had another reason:\n%s", c.Log(3).String())
		}
		c.Produce(1)
	})
}

// Corruption of a whole node that patching cannot repair fails the start with advice.
func TestUnpatchableNodeSaysToEmptyTheDirectory(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.Stop(3)
		logs, intact := nodetest.FilesOf(t, c.Disk(3), datadir.MetadataGroup, ".log"), c.Disk(3).(*memfs.FS)
		for name, corrupt := range map[string]func([]byte) []byte{
			logs[len(logs)-1]:               func(b []byte) []byte { return b[:len(b)-1] },
			nodetest.StateFileOf(t, intact): func(b []byte) []byte { b[100] ^= 1; return b },
		} {
			c.SetDisk(3, intact.KillClone())
			nodetest.RewriteFile(t, c.Disk(3), name, corrupt)
			if err := c.Start(3); !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(err.Error(), "empty the data directory") {
				t.Errorf("start with corrupt %s = %v, want ErrCorrupt with advice", name, err)
			}
		}
	})
}

// The only replica serves the records around what startup has found, keeps deleted ones deleted,
// and rejects writes.
func TestOnlyReplicaIsReadOnlyAfterCorruptStart(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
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
		nodetest.FlipRecord(t, fs, nodetest.FilesOf(t, fs, 1, ".log")[0], 6)
		before := nodetest.Contents(t, fs, 1, "")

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
		if l := n.Leadership(topic, 0); !l.Ready || !slices.EqualFunc(before, nodetest.Contents(t, fs, 1, ""), bytes.Equal) {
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
			nodetest.CreateFilledTopics(t, fs, nodetest.Config)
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
	nodetest.InBubble(t, func(t *testing.T) {
		fs, cfg := memfs.New(), nodetest.SmallSegments()
		cfg.Settings.ScrubRate = repair.ScrubFileCost / 20 // a segment takes 20 s
		n := nodetest.OpenWith(t, fs, cfg)
		id, topic := nodetest.ProducerID(t, n), nodetest.Create(t, n, "payments", 1)
		for i := range batch.Sequence(60) {
			nodetest.Produce(t, n, topic, id, i)
			synctest.Wait()
		}
		nodetest.FlipFirstRecord(t, fs, 6)
		var runs, findings int64
		for ; n.RepairStats().ScrubCompleted == 0 && runs < 10; runs++ {
			nodetest.Advance(repair.ScrubCheckInterval + 50*time.Second)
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
		c.Net.Isolate(c.Address(1))
		if err := nodetest.ReadAt(c.Node(1), c.Topic, nodetest.FlipFirstRecord(t, c.Disk(1), 0)); !errors.Is(err, partition.ErrCorrupt) {
			t.Fatalf("read of the corrupt batch = %v, want ErrCorrupt", err)
		}
		c.StopAll()
		for _, id := range nodetest.IDs(1, 2) {
			logs := nodetest.FilesOf(t, c.Disk(id), 1, ".log")
			nodetest.FlipRecord(t, c.Disk(id), logs[len(logs)-1], 1)
		}
		c.MustRestart(1, 2)
		nodetest.Advance(8 * time.Second)
		c.Net.Isolate(c.Address(1))
		c.MustRestart(3)
		nodetest.Eventually(t, "a leader", func() bool { return c.Node(2).Leadership(c.Topic, 0).Ready })
		c.Net.Reconnect(c.Address(1))
		c.AwaitPatched(1, 2)
		if c.Log(1).Count("rebuil") > 0 || !c.HasFirstReplica(1) {
			t.Errorf("the replica was to be rebuilt:\n%s", c.Log(1))
		}
	})
}
