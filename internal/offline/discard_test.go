//go:build integration

package offline_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// offline.DiscardCorrupt rejects one of three replicas, whichever of its files are corrupt.
func TestDiscardRejectsReplicatedPartition(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		leader := c.Leader(topic, 0)
		nodetest.FillAndTrim(t, c.Node(leader), topic, 5, 5) // drops the first segment and its snapshot
		nodetest.Eventually(t, "the first segment dropped", func() bool {
			snapshots := nodetest.FilesOf(t, c.Disk(leader), 1, ".base")
			return len(snapshots) == 1 && !strings.HasSuffix(snapshots[0], "02.base")
		})
		c.StopAll()
		for _, suffixes := range [][]string{{".base"}, {".log"}, {".base", ".log"}} {
			fs := c.Disk(leader).(*memfs.FS).KillClone()
			for _, suffix := range suffixes {
				nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, 1, suffix)[0], func(b []byte) []byte {
					b[30] ^= 1
					return b
				})
			}
			before := nodetest.Listing(t, fs, nodetest.Config.Dir)
			found, err := offline.Inspect(nodetest.OfflineEnv(fs, 0), nodetest.Config.Dir)
			if err != nil || found.Groups[1].Opens || found.Groups[1].Salvageable {
				t.Errorf("corrupt %v: Inspect = %+v, %v", suffixes, found.Groups, err)
			}
			if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 0), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed); err == nil || nodetest.Listing(t, fs, nodetest.Config.Dir) != before {
				t.Errorf("corrupt %v: DiscardCorrupt = %v, or files were changed", suffixes, err)
			}
		}
	})
}

// After the repair the partition serves every live record, no deleted one, and detects retries.
func TestDiscardBelowLogStartKeepsLiveRecords(t *testing.T) {
	t.Parallel()
	const count, start = 12, 8
	mem := memfs.New()
	n := nodetest.Open(t, mem, 1)
	topic := nodetest.Create(t, n, "payments", 1)
	id := nodetest.FillAndTrim(t, n, topic, count, start)
	want, _ := nodetest.ReadAll(t, n, topic)
	nodetest.Close(t, n)
	for nth := range start {
		fs := mem.KillClone()
		nodetest.CorruptBatch(t, fs, topic, nth)
		plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
		if loss := plan.Partition.Loss; err != nil || loss.Records() > 0 || loss.Truncates {
			t.Fatalf("corrupt offset %d: loss = %+v, %v", nth, loss, err)
		}
		n := nodetest.Open(t, fs, 1)
		if got, offsets := nodetest.ReadAll(t, n, topic); !bytes.Equal(got, want) {
			t.Errorf("corrupt offset %d: the partition serves %v", nth, offsets)
		}
		if a := nodetest.Produce(t, n, topic, id, count-1); a.Err != nil || a.Decision.Outcome != dedupe.Duplicate {
			t.Errorf("corrupt offset %d: retry = %+v", nth, a)
		}
		if a := nodetest.Produce(t, n, topic, id, count); a.Err != nil || a.Base != count {
			t.Errorf("corrupt offset %d: next batch = %+v", nth, a)
		}
		nodetest.Close(t, n)
	}
}

// withGroups returns a stopped node with offsets 2 to 9 in payments/0, and groups at every offset.
func withGroups(t *testing.T) (fs *memfs.FS, topic *metadata.Topic, names []string) {
	t.Helper()
	fs, cfg := memfs.New(), nodetest.Config
	cfg.Settings.OffsetsPartitions = 1
	n := nodetest.OpenWith(t, fs, cfg)
	topic = nodetest.Create(t, n, "payments", 2)
	nodetest.FillAndTrim(t, n, topic, 10, 2)
	for offset := range int64(11) {
		names = append(names, fmt.Sprintf("at-%02d", offset))
		nodetest.CommitOffset(t, n, names[offset], topic, 0, 10-offset) // replaced by the next one
		nodetest.CommitOffset(t, n, names[offset], topic, 0, offset)
	}
	nodetest.CommitOffset(t, n, "deleted", topic, 0, 10)
	nodetest.CommitOffset(t, n, "deleted", topic, 0, -1)
	nodetest.CommitOffset(t, n, "other-partition", topic, 1, 10)
	nodetest.CommitOffset(t, n, "earlier-topic", &metadata.Topic{Name: topic.Name}, 0, 10)
	nodetest.Close(t, n)
	return fs, topic, names
}

// Wherever the process or the machine stops, a repeated call leaves every committed offset inside
// the kept records.
func TestDiscardClampsCommittedOffsets(t *testing.T) {
	t.Parallel()
	mem, topic, names := withGroups(t)
	nodetest.CorruptBatch(t, mem, topic, 2) // the first live record
	nodetest.CorruptBatch(t, mem, topic, 6) // offset 7, since the search no longer finds offset 2
	rng := rand.New(rand.NewPCG(1, 1))
	type crash struct {
		fs   *memfs.FS
		boot byte
	}
	var crashes []crash
	fs := errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
		if op.Kind != errfs.OpRead && op.Kind != errfs.OpList && op.Kind != errfs.OpSize {
			crashes = append(crashes, crash{mem.KillClone(), 1}, crash{mem.CrashClone(50, rng), 2})
		}
	}))
	plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
	want := []offline.AffectedGroup{
		{Name: "at-02", Committed: 2, Resume: 3, Clamped: true},
		{Name: "at-08", Committed: 8, Resume: 7, Clamped: true},
		{Name: "at-09", Committed: 9, Resume: 7, Clamped: true},
		{Name: "at-10", Committed: 10, Resume: 7, Clamped: true},
	}
	if err != nil || !slices.Equal(plan.Groups, want) || !plan.GroupsComplete {
		t.Fatalf("plan = %+v, %v, want groups %v", plan, err, want)
	}
	for i, c := range append(crashes, crash{mem.CrashClone(0, rng), 2}) {
		if i%nodetest.CrashStride != 0 {
			continue
		}
		_, err := offline.DiscardCorrupt(nodetest.OfflineEnv(c.fs, c.boot), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
		if err != nil && !strings.Contains(err.Error(), "not corrupt") {
			t.Fatalf("crash %d: %v", i, err)
		}
		n := nodetest.Open(t, c.fs, c.boot)
		if got := committedOffsets(t, n, "payments", names...); !slices.Equal(got, []int64{0, 1, 3, 3, 4, 5, 6, 7, 7, 7, 7}) {
			t.Errorf("crash %d: committed offsets = %v", i, got)
		}
		if _, offsets := nodetest.ReadAll(t, n, topic); !slices.Equal(offsets, []batch.Offset{3, 4, 5, 6}) {
			t.Errorf("crash %d: the partition serves %v", i, offsets)
		}
		nodetest.Close(t, n)
	}
}

// A corrupt __consumer_offsets must be repaired first, or its offsets would escape the clamp.
func TestDiscardWithCorruptOffsetsTopic(t *testing.T) {
	t.Parallel()
	fs, topic, names := withGroups(t)
	nodetest.CorruptBatch(t, fs, topic, 5)
	// after the groups in names
	nodetest.CorruptBatch(t, fs, &metadata.Topic{Partitions: []metadata.Partition{{Group: 3}}}, 22)
	before := nodetest.Listing(t, fs, nodetest.Config.Dir)
	_, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
	if err == nil || !strings.Contains(err.Error(), "__consumer_offsets/0 is corrupt too") || nodetest.Listing(t, fs, nodetest.Config.Dir) != before {
		t.Fatalf("DiscardCorrupt = %v, or files were changed", err)
	}
	for _, name := range []string{metadata.OffsetsTopic, "payments"} {
		if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, name, 0, nodetest.Confirmed, nodetest.Confirmed); err != nil {
			t.Fatal(err)
		}
	}
	n := nodetest.Open(t, fs, 1)
	defer nodetest.Close(t, n)
	if got := committedOffsets(t, n, "payments", names...); !slices.Equal(got, []int64{0, 1, 2, 3, 4, 5, 5, 5, 5, 5, 5}) {
		t.Errorf("committed offsets = %v", got)
	}
}

// Corruption in the outdated part of __consumer_offsets does not take a committed offset back.
func TestDiscardBelowLogStartKeepsCommittedOffsets(t *testing.T) {
	t.Parallel()
	fs, cfg := memfs.New(), nodetest.Config
	cfg.Settings.OffsetsPartitions = 1
	n := nodetest.OpenWith(t, fs, cfg)
	topic := nodetest.Create(t, n, "payments", 1)
	for offset := range int64(10) {
		nodetest.CommitOffset(t, n, "billing", topic, 0, offset)
	}
	offsets, _ := n.Topics().ByName(metadata.OffsetsTopic)
	p, _ := n.Partition(offsets.ID, 0)
	if _, err := p.DeleteRecords(t.Context(), 8); err != nil {
		t.Fatal(err)
	}
	nodetest.Close(t, n)
	nodetest.CorruptBatch(t, fs, offsets, 2)
	if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, offsets.Name, 0, nodetest.Confirmed, nodetest.Confirmed); err != nil {
		t.Fatal(err)
	}
	n = nodetest.Open(t, fs, 1)
	defer nodetest.Close(t, n)
	if got := committedOffsets(t, n, "payments", "billing"); got[0] != 9 {
		t.Errorf("committed offset = %d, want 9", got[0])
	}
}

// No broker can start between the confirmation and the change, even in a directory without LOCK.
func TestDiscardHoldsLockDuringConfirmation(t *testing.T) {
	t.Parallel()
	fs, topic, _ := withGroups(t)
	nodetest.CorruptBatch(t, fs, topic, 5)
	before := nodetest.Listing(t, fs, nodetest.Config.Dir)
	if err := fs.Remove(nodetest.Config.Dir + "/" + nodetest.LockName); err != nil {
		t.Fatal(err)
	}
	_, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, func(offline.DiscardPlan) error {
		_, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 1), nodetest.Config)
		return err
	}, nodetest.Confirmed)
	if !errors.Is(err, datadir.ErrInUse) || nodetest.Listing(t, fs, nodetest.Config.Dir) != before {
		t.Errorf("DiscardCorrupt = %v, want ErrInUse and no change", err)
	}
}

// The next two tests accept a loss in a sealed segment of a partition that is not compacted, which
// raises its log start.

// A consumer group below the new log start may skip to the end unless the operator resets it. So a
// command that is killed and repeated must still name the group.
func TestRepeatedAcceptLossNamesGroupsBelowTheLogStart(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{}, nil, 1)
		l.StopAll()
		mem := l.Disk(1).(*memfs.FS)
		nodetest.FlipInLog(t, mem, "<31>", 0)
		var killed []*memfs.FS
		first, err := l.acceptLoss(errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpWrite || op.Kind == errfs.OpRemove {
				killed = append(killed, mem.KillClone())
			}
		})), 0)
		if err != nil || len(first.Groups) != 3 {
			t.Fatalf("DiscardCorrupt names the groups %+v, %v, want three", first.Groups, err)
		}
		describe := func(plan offline.DiscardPlan) string {
			return fmt.Sprintf("%d records and the groups %v", plan.Partition.Loss.Records(), plan.Groups)
		}
		for i, fs := range killed {
			if again, err := l.acceptLoss(fs, 0); err != nil || describe(again) != describe(first) {
				t.Errorf("kill %d of %d: the plan has %s, %v, want %s", i+1, len(killed), describe(again), err, describe(first))
			}
		}
	})
}

// The replica that takes over needs a snapshot at the new log start.
func TestNodeIsDecommissionedAfterAcceptLoss(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{}, nil, 1)
		defer l.StopAll()
		l.Stop(1)
		nodetest.FlipInLog(t, l.Disk(1), "<31>", 0)
		_, err := l.acceptLoss(l.Disk(1), 0)
		nodetest.MustSucceed(t, err)
		l.MustStartAt(1, l.Address(1)) // tolerates the exit after the removal
		l.MustStartAt(4, "node4:9192", l.Founders()...)
		nodetest.MustSucceed(t, l.Node(2).Admin.ChangeNodeState(t.Context(), 1, "", metadata.NodeDecommissioning))
		nodetest.Eventually(t, "node 1 is removed", func() bool {
			node, _ := l.Node(2).Topics().Node(1)
			return node.State == metadata.NodeRemoved
		})
	})
}

// The discarded end of the log includes the entries by which the partition shrank to this replica.
func TestDiscardAfterMoveLeavesPartitionWritable(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.Write()
		m.MoveTo(3)
		m.AwaitSettled(3)
		topic := m.Topic()
		nodetest.Eventually(t, "node 3 knows that the move has ended", func() bool {
			known, _ := m.Node(3).Topics().ByID(topic.ID)
			return known.Partitions[0].Settled()
		})
		m.Stop(3)
		nodetest.CorruptBatch(t, m.Disk(3), topic, 1)
		plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(m.Disk(3), m.Boot(3)), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
		if err != nil || plan.Partition.Loss.Tail.First != 1 {
			t.Fatalf("loss = %+v, %v; want the records from offset 1", plan.Partition.Loss, err)
		}
		m.Restart(3)
		m.Written = 1
		m.Write()
		m.MoveTo(1, 3) // a new replica replays the closing entries
		m.AwaitSettled(1, 3)
	})
}

// A stopped member's directory is intact, and offline.DiscardCorrupt rejects its replicated
// partitions.
func TestInspectClusterMember(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		c.Create(1, nodetest.NewTopic("payments", 2, 3))
		c.StopAll()
		for id, fs := range c.Disks() {
			found, err := offline.Inspect(nodetest.OfflineEnv(fs, 0), nodetest.Config.Dir)
			if err != nil || len(found.Problems)+len(found.Warnings) > 0 || len(found.Groups) != 3 || found.Node != id {
				t.Errorf("node %d: %+v, %v", id, found, err)
			}
			for _, g := range found.Groups {
				if !g.Opens || len(g.Findings)+len(g.Warnings) > 0 {
					t.Errorf("node %d: %+v", id, g)
				}
			}
		}
		log := nodetest.FilesOf(t, c.Disk(1), 1, ".log")[0]
		nodetest.RewriteFile(t, c.Disk(1), log, func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		if lost, err := offline.DiscardCorrupt(nodetest.OfflineEnv(c.Disk(1), 0), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed); err == nil {
			t.Errorf("DiscardCorrupt of a replicated partition = %+v, want an error", lost)
		}
	})
}

// Record 1 is deleted, so only the snapshot and a key run know it. The only segment has record 3
// between duplicates frames, or just those frames. Each part of it is corrupted in turn.
func TestAcceptLossAmongDuplicatesFrames(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		for _, sent := range [][]batch.Offset{{1, 1, 1}, {1, 3, 3, 1}} {
			intact := &ledger{Cluster: nodetest.StartClusterWith(t, 3, ledgerConfig)}
			intact.topic = intact.CreateOn("payments", nodetest.DedupByHeader(), 1)
			n := intact.Node(intact.Leader(intact.topic, 0))
			nodetest.MustSucceed(t, intact.send(n, 1, -1).Err)
			p, _ := n.Partition(intact.topic.ID, 0)
			_, err := p.DeleteRecords(t.Context(), 1)
			nodetest.MustSucceed(t, err)
			nodetest.Advance(time.Second)
			var producers []batch.ProducerID
			for i, record := range sent {
				producers = append(producers, nodetest.ProducerID(t, n))
				nodetest.MustSucceed(t, intact.send(n, record, producers[i]).Err)
			}
			intact.StopAll()
			segment := nodetest.FilesOf(t, intact.Disk(1), 1, ".log")[0]
			for at := len(nodetest.Content(t, intact.Disk(1), segment)) - 1; at >= 0; at -= 96 {
				l := intact.fork()
				nodetest.RewriteFile(t, l.Disk(1), segment, func(b []byte) []byte { b[at] ^= 1; return b })
				plan, err := l.acceptLoss(l.Disk(1), 0)
				nodetest.MustSucceed(t, err)
				l.StartAll()
				n = l.Node(l.Leader(l.topic, 0))
				p, _ = n.Partition(l.topic.ID, 0)
				for i, record := range slices.Backward(sent) {
					nodetest.MustSucceed(t, l.send(n, record, producers[i]).Err)
				}
				stored, err := p.Read(nil, p.Status().LogStart, 1<<20, true)
				nodetest.MustSucceed(t, err)
				ones, threes := bytes.Count(stored, []byte("<1>")), bytes.Count(stored, []byte("<3>"))
				hasRecord, loss := slices.Contains(sent, 3), plan.Partition.Loss
				mayForget := hasRecord && within(loss.Keys, 0)
				if hasRecord && threes != 1 || ones > 0 && !mayForget {
					t.Errorf("sent %v, byte %d, loss %+v: the retries leave %d of record 1 and %d of record 3", sent, at, loss, ones, threes)
				}
				l.StopAll()
			}
		}
	})
}

// The page that the plan gives up is readable again when the operator confirms. A group that was moved
// to the planned log start would skip intact records.
func TestRefusedDiscardMovesNoCommittedOffset(t *testing.T) {
	t.Parallel()
	stopped, _, names := withGroups(t)
	var moved int
	for _, path := range nodetest.FilesOf(t, stopped, 1, ".log") {
		mem, page := stopped.KillClone(), errfs.NewBadPage(path, 0, syscall.EIO)
		confirm := func(plan offline.DiscardPlan) error {
			moved += len(plan.Groups)
			page.SetReadable(true)
			return nil
		}
		_, err := offline.DiscardCorrupt(nodetest.OfflineEnv(page.Wrap(mem), 1), nodetest.Config.Dir, "payments", 0, confirm, nodetest.Confirmed)
		if err == nil || !strings.Contains(err.Error(), "not corrupt") {
			t.Fatalf("%s: DiscardCorrupt = %v, want it refused", path, err)
		}

		n := nodetest.Open(t, mem, 1)
		if got := committedOffsets(t, n, "payments", names...); !slices.Equal(got, []int64{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10}) {
			t.Errorf("%s: committed offsets = %v, want them unchanged", path, got)
		}
		nodetest.Close(t, n)
	}

	if moved == 0 {
		t.Error("no plan would have moved a group")
	}
}
