package node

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
)

// awaitPatched waits until these nodes have patched something, and no node knows of a fault.
func (c *corruptible) awaitPatched(nodes ...int) {
	c.t.Helper()
	eventually(c.t, fmt.Sprint("patches on nodes ", nodes), func() bool {
		return !slices.ContainsFunc(nodes, func(i int) bool {
			stats := c.nodes[i].RepairStats()
			return stats.PatchedRanges+stats.PatchedSnapshots == 0
		})
	})
	advance(faultInterval)
	c.awaitFaults(nil, nil)
}

// replicaID returns the ID of node i's replica of the partition.
func (c *corruptible) replicaID(i int) seglog.ReplicaID {
	recorded, _ := c.nodes[i].dir.State.Group(1)
	return recorded.Replica
}

// awaitRebuilt waits until node i, and no other, has a new replica that votes.
func (c *corruptible) awaitRebuilt(i int) {
	c.t.Helper()
	eventually(c.t, "the rebuild", func() bool {
		topic, _ := c.nodes[i].Topics().ByID(c.topic.ID)
		return c.replicaID(i) != replicaOn(int32(i+1)) && topic.Partitions[0].Settled()
	})
	c.awaitFaults(nil, nil)
	for other := range c.nodes {
		if other != i && c.replicaID(other) != replicaOn(int32(other+1)) {
			c.t.Errorf("node %d was rebuilt too", other+1)
		}
	}
}

// contents returns the content of each of a Raft group's files with a suffix.
func contents(t *testing.T, fs vfs.FS, group seglog.GroupID, suffix string) (all [][]byte) {
	t.Helper()
	for _, name := range filesOf(t, fs, group, suffix) {
		all = append(all, bytes.Clone(content(t, fs, name)))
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
	rewriteFile(t, fs, name, func(b []byte) []byte {
		at := 0
		for range n + 1 {
			at += bytes.Index(b[at:], []byte("record")) + 1
		}
		b[at] ^= 1
		return b
	})
}

func scrubOften(cfg *Config) { cfg.Settings.ScrubInterval = 5 * time.Second }

// The scrubber finds a corrupt segment and snapshot on each copy, and they are patched at cluster
// version 1 too.
func TestScrubberAndPatchHealAllCopies(t *testing.T) {
	t.Parallel()
	runCorruptibleWith(t, func(cfg *Config) { atVersion1(cfg); scrubOften(cfg) }, func(t *testing.T, c *corruptible) {
		var logs, snapshots [3][][]byte
		for i, fs := range c.fs {
			logs[i], snapshots[i] = contents(t, fs, 1, ".log"), contents(t, fs, 1, ".base")
			flipRecord(t, fs, filesOf(t, fs, 1, ".log")[1], i)
			rewriteFile(t, fs, filesOf(t, fs, 1, ".base")[i], func(b []byte) []byte { b[60] ^= 1; return b })
		}
		advance(10 * time.Second)
		c.awaitPatched(0, 1, 2)
		var most int64
		for i, fs := range c.fs {
			wantPrefixes(t, logs[i], contents(t, fs, 1, ".log"))
			wantPrefixes(t, snapshots[i], contents(t, fs, 1, ".base"))
			got := c.nodes[i].RepairStats()
			if got.ScrubFindings == 0 || got.PatchedEntries != 1 || got.PatchedSnapshots != 1 {
				t.Errorf("node %d: %+v, want findings, 1 entry and 1 snapshot", i+1, got)
			}
			most = max(most, got.ScrubFindings)
		}
		if most != 2 { // on the other nodes, a loan to the first may find the segment before the scrubber
			t.Errorf("at most %d findings on one node, want 2", most)
		}
		c.produce(1)
	})
}

// Three replicas that startup rejects, and so have no leader, patch each other and are reopened. So
// do those of the metadata group.
func TestOfflineReplicasPatchEachOther(t *testing.T) {
	t.Parallel()
	oneSegment := func(cfg *Config) { cfg.Settings.SegmentEntries = 1000 }
	runCorruptibleWith(t, oneSegment, func(t *testing.T, c *corruptible) {
		c.stopAll()
		var logs, metadata [3][][]byte
		for i, fs := range c.fs {
			logs[i], metadata[i] = contents(t, fs, 1, ".log"), contents(t, fs, metadataGroup, ".log")
			flipRecord(t, fs, filesOf(t, fs, 1, ".log")[0], i)
			rewriteFile(t, fs, filesOf(t, fs, metadataGroup, ".log")[0], func(b []byte) []byte { b[100+150*i] ^= 1; return b })
		}
		c.startAll()
		c.awaitInSync(2)
		c.awaitPatched(0, 1, 2)
		for i, fs := range c.fs {
			wantPrefixes(t, logs[i], contents(t, fs, 1, ".log"))
			wantPrefixes(t, metadata[i], contents(t, fs, metadataGroup, ".log"))
			if c.replicaID(i) != replicaOn(int32(i+1)) || c.logs[i].Count("metadata group is corrupt") != 1 {
				t.Errorf("node %d was rebuilt, or found no corrupt metadata:\n%s", i+1, &c.logs[i])
			}
		}
		c.produce(1)
	})
}

// A replica whose log no longer starts at the initial snapshot gets a lost snapshot from a peer.
func TestReplicaWithoutSnapshotBorrowsOne(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		p, _ := c.nodes[0].Partition(c.topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), 20); err != nil {
			t.Fatal(err)
		}
		advance(5 * time.Second)
		c.stop(1)
		for _, name := range filesOf(t, c.fs[1], 1, ".base") {
			rewriteFile(t, c.fs[1], name, func(b []byte) []byte { b[60] ^= 1; return b })
		}
		if err := c.start(1); err != nil {
			t.Fatal(err)
		}
		c.awaitPatched(1)
		c.awaitInSync(2)
		if p, _ = c.nodes[1].Partition(c.topic.ID, 0); p.Status().LogStart != 20 || c.replicaID(1) != replicaOn(2) {
			t.Errorf("status = %+v, replica %x, want the same replica with log start 20", p.Status(), c.replicaID(1))
		}
	})
}

// A corrupt tail is not patched. The replica is rebuilt, but only once the others have a leader.
func TestCorruptTailIsRebuilt(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		c.stopAll()
		logs := filesOf(t, c.fs[1], 1, ".log")
		rewriteFile(t, c.fs[1], logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		started := make(chan error)
		go func() { started <- c.start(0) }()
		if err := errors.Join(c.start(1), <-started); err != nil {
			t.Fatal(err)
		}
		if advance(20 * time.Second); c.replicaID(1) != replicaOn(2) || c.nodes[1].RepairStats().PatchedRanges > 0 {
			t.Fatalf("the replica was rebuilt or patched:\n%s", &c.logs[1])
		}
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		c.awaitRebuilt(1)
		c.stop(0)
		c.produce(1)
	})
}

// The rebuild of a replica finds an entry corrupt on both others. They get it from the files that
// were set aside.
func TestRebuildBorrowsFromFilesSetAside(t *testing.T) {
	t.Parallel()
	runCorruptibleWith(t, func(cfg *Config) { cfg.Settings.ScrubRate = 0 }, func(t *testing.T, c *corruptible) {
		c.stop(1)
		logs := filesOf(t, c.fs[1], 1, ".log")
		rewriteFile(t, c.fs[1], logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		flipFirstRecord(t, c.fs[0], 1)
		flipFirstRecord(t, c.fs[2], 1)
		if err := c.start(1); err != nil {
			t.Fatal(err)
		}
		c.awaitRebuilt(1)
		if _, offsets := readAll(t, c.nodes[c.leader(c.topic, 0)], c.topic); len(offsets) != 30 {
			t.Errorf("the leader serves %v, want 30 batches", offsets)
		}
	})
}

// diverge restarts a node with a wrong producer state, and lets the replicas compare theirs.
func (c *corruptible) diverge(victim int) {
	t := c.t
	t.Helper()
	c.stop(victim)
	names := filesOf(t, c.fs[victim], 1, ".base")
	snap, err := snapshot.Read(c.fs[victim], names[len(names)-1], sections.Schema)
	if err != nil {
		t.Fatal(err)
	}
	table, err := dedupe.Parse(snap.Body)
	if err != nil {
		t.Fatal(err)
	}
	table.RaiseAllWatermarks()
	snap.Body = table.AppendTo(nil)
	if err := errors.Join(snapshot.Write(c.fs[victim], filepath.Dir(names[0]), snap), c.start(victim)); err != nil {
		t.Fatal(err)
	}
	c.awaitLeader(0)
	advance(comparisonInterval)
	c.produce(1) // after a checksum entry
	advance(2 * comparisonInterval)
}

// A replica whose producer state a majority contradicts is rebuilt, also if it leads.
func TestDivergedReplicaIsRebuilt(t *testing.T) {
	t.Parallel()
	for name, victim := range map[string]int{"leader": 0, "follower": 2} {
		t.Run(name, func(t *testing.T) {
			runCorruptible(t, func(t *testing.T, c *corruptible) {
				c.diverge(victim)
				c.awaitRebuilt(victim)
				c.produce(1)
			})
		})
	}
}

// After a power loss, a corrupt batch beyond the recovery point that is not in the WAL looks like a
// torn write. The leader never sends it again.
func TestReplicaThatLostEntriesIsRebuilt(t *testing.T) {
	t.Parallel()
	oneSegment := func(cfg *Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0 }
	runCorruptibleWith(t, oneSegment, func(t *testing.T, c *corruptible) {
		c.produce(1)
		synctest.Wait()
		c.powerOff(2, rand.New(rand.NewPCG(1, 1)))
		flipRecord(t, c.fs[2], filesOf(t, c.fs[2], 1, ".log")[0], int(c.next)-1)
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		advance(comparisonInterval)
		c.awaitRebuilt(2)
		if !strings.Contains(c.logs[2].String(), errLostEntries.Error()) {
			t.Errorf("the rebuild had another reason:\n%s", c.logs[2].String())
		}
		c.produce(1)
	})
}

// Corruption of a whole node that patching cannot repair fails the start with advice.
func TestUnpatchableNodeSaysToEmptyTheDirectory(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		c.stop(2)
		logs, intact := filesOf(t, c.fs[2], metadataGroup, ".log"), c.fs[2].(*memfs.FS)
		for name, corrupt := range map[string]func([]byte) []byte{
			logs[len(logs)-1]:      func(b []byte) []byte { return b[:len(b)-1] },
			stateFileOf(t, intact): func(b []byte) []byte { b[100] ^= 1; return b },
		} {
			c.fs[2] = intact.KillClone()
			rewriteFile(t, c.fs[2], name, corrupt)
			if err := c.start(2); !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(err.Error(), "empty the data directory") {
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
		n := open(t, fs, 1)
		id, topic := producerID(t, n), create(t, n, "payments", 1)
		for i := range batch.Sequence(10) {
			produce(t, n, topic, id, i)
		}
		p, _ := n.Partition(topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		closeNode(t, n)
		flipRecord(t, fs, filesOf(t, fs, 1, ".log")[0], 5)
		before := contents(t, fs, 1, "")

		n = open(t, fs, 1)
		defer closeNode(t, n)
		for offset := range batch.Offset(12) {
			want := map[batch.Offset]error{0: partition.ErrOutOfRange, 1: partition.ErrOutOfRange, 5: partition.ErrCorrupt, 11: partition.ErrOutOfRange}[offset]
			if err := readAt(n, topic, offset); !errors.Is(err, want) {
				t.Errorf("read at %d = %v, want %v", offset, err, want)
			}
		}
		if a := produce(t, n, topic, id, 10); !errors.Is(a.Err, raftgroup.ErrOffline) {
			t.Errorf("produce = %+v, want ErrOffline", a)
		}
		advance(time.Minute)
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
			createFilledTopics(t, fs, config)
			n := open(t, fs, 1)
			topic := n.Topics().All()[0]
			p, _ := n.Partition(topic.ID, 0)
			if _, err := p.DeleteRecords(t.Context(), 2); err != nil {
				t.Fatal(err)
			}
			closeNode(t, n)
			rewriteFile(t, fs, filesOf(t, fs, 1, ".log")[0], func(b []byte) []byte {
				for i := range wrongBytes {
					b[len(b)-1-i] ^= 0x10
				}
				return b
			})
			var logs logtest.Buffer
			n = openWithLog(t, fs, config, &logs)
			defer closeNode(t, n)
			warnings := logs.Count("deleted records may be served again")
			if err := readAt(n, topic, 0); !errors.Is(err, want) || warnings != wrongBytes-1 {
				t.Errorf("%d wrong bytes: read of a deleted record = %v with %d warnings, want %v", wrongBytes, err, warnings, want)
			}
		})
	}
}

// The scrubber keeps to its rate, continues its pass after restarts, and then rests for a week.
func TestScrubberContinuesAcrossRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fs, cfg := memfs.New(), smallSegments()
		cfg.Settings.ScrubRate = scrubSegmentCost / 20 // a segment takes 20 s
		n := openWith(t, fs, cfg)
		id, topic := producerID(t, n), create(t, n, "payments", 1)
		for i := range batch.Sequence(60) {
			produce(t, n, topic, id, i)
			synctest.Wait()
		}
		flipFirstRecord(t, fs, 6)
		var runs, findings int64
		for ; n.RepairStats().ScrubCompleted == 0 && runs < 10; runs++ {
			advance(scrubCheckInterval + 50*time.Second)
			findings += n.RepairStats().ScrubFindings
			closeNode(t, n)
			n = openWith(t, fs, cfg)
			synctest.Wait()
		}
		defer closeNode(t, n)
		if runs < 4 || runs == 10 || findings != 1 || n.Stats().CorruptReplicas != 1 {
			t.Fatalf("%d runs found %d corrupt files, want several runs of two segments and one file", runs, findings)
		}
		if advance(10 * time.Minute); n.RepairStats().ScrubbedBytes != 0 {
			t.Error("a new pass has started before its time")
		}
	})
}

// Node 1 cannot open its log until node 3 lends it an entry. The attempts that failed meanwhile say
// nothing about the corruption that the opened log then reports.
func TestFailedPatchesBeforeReopeningCauseNoRebuild(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		c.produce(4)
		advance(time.Second)
		c.net.Isolate(c.founders[0])
		if err := readAt(c.nodes[0], c.topic, flipFirstRecord(t, c.fs[0], 0)); !errors.Is(err, partition.ErrCorrupt) {
			t.Fatalf("read of the corrupt batch = %v, want ErrCorrupt", err)
		}
		c.stopAll()
		for i := range 2 {
			logs := filesOf(t, c.fs[i], 1, ".log")
			flipRecord(t, c.fs[i], logs[len(logs)-1], 0)
		}
		c.mustRestart(0, 1)
		advance(8 * time.Second)
		c.net.Isolate(c.founders[0])
		c.mustRestart(2)
		eventually(t, "a leader", func() bool { return c.nodes[1].Leadership(c.topic, 0).Ready })
		c.net.Reconnect(c.founders[0])
		c.awaitPatched(0, 1)
		if c.logs[0].Count("rebuil") > 0 || c.replicaID(0) != replicaOn(1) {
			t.Errorf("the replica was to be rebuilt:\n%s", &c.logs[0])
		}
	})
}

// A rebuild must wait for cluster version 2, and a snapshot can correct the state before that.
func TestRebuildOfDivergedReplicaIsWithdrawnAfterSnapshot(t *testing.T) {
	t.Parallel()
	runCorruptibleWith(t, atVersion1, func(t *testing.T, c *corruptible) {
		c.diverge(2)
		n, id := c.nodes[2], metadata.PartitionID{Topic: c.topic.ID}
		if reason := n.moves.rebuilds.reason(id); !errors.Is(reason, errDiverged) {
			t.Fatalf("reason of the pending rebuild = %v, want errDiverged", reason)
		}
		c.net.Isolate(c.founders[2])
		c.set(2, nil)
		c.produce(20)
		p, _ := c.nodes[0].Partition(c.topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), -1); err != nil {
			t.Fatal(err)
		}
		advance(time.Second)
		c.stop(0) // a leader keeps the segments that a follower needs
		c.set(2, n)
		c.net.Reconnect(c.founders[2])
		if advance(comparisonInterval + 5*time.Second); n.moves.rebuilds.reason(id) != nil {
			t.Errorf("the rebuild is still requested:\n%s", &c.logs[2])
		}
	})
}

// A replica whose loans are slow delays no other replica, and its lender is asked last afterward.
func TestSlowLenderDelaysOnlyOnePatch(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		other := c.create(0, NewTopic{Name: "orders", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3}}})
		eventually(t, "node 1 leads", func() bool { return c.leader(other, 0) == 0 })
		for i := range int32(2) {
			produceAt(t, c.nodes[0], other, 0, c.id, i)
		}
		var slow atomic.Bool
		c.stop(1)
		c.fs[1] = errfs.Wrap(c.fs[1], onOp(func(op errfs.Op) {
			if slow.Load() && op.Kind == errfs.OpRead && strings.Contains(op.Path, datadir.GroupName(1)) && strings.HasSuffix(op.Path, ".log") {
				<-time.After(slowLoan) // virtual time
			}
		}))
		c.mustRestart(1)
		c.awaitInSync(3)
		wantPatched := func(after time.Duration, ranges int64) {
			t.Helper()
			if advance(after); c.nodes[0].RepairStats().PatchedRanges != ranges {
				t.Fatalf("after %v: %+v, want %d patched ranges", after, c.nodes[0].RepairStats(), ranges)
			}
		}
		slow.Store(true)
		_ = readAt(c.nodes[0], c.topic, flipFirstRecord(t, c.fs[0], 0))
		wantPatched(slowLoan/4, 0)
		flipRecord(t, c.fs[0], filesOf(t, c.fs[0], 2, ".log")[0], 0)
		_ = readAt(c.nodes[0], other, 0)
		wantPatched(slowLoan/4, 1)
		wantPatched(2*peercall.Timeout, 2)
		_ = readAt(c.nodes[0], c.topic, flipFirstRecord(t, c.fs[0], 1))
		wantPatched(slowLoan/4, 3)
	})
}
