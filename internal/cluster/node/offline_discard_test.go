package node

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func confirmed(offline.DiscardPlan) error { return nil }

// fillAndTrim writes count single-record batches of one producer and moves the log start.
func fillAndTrim(t *testing.T, n *Node, topic *metadata.Topic, count batch.Sequence, start batch.Offset) batch.ProducerID {
	t.Helper()
	id := producerID(t, n)
	for i := range count {
		if a := produce(t, n, topic, id, i); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	p, _ := n.Partition(topic.ID, 0)
	eventually(t, "all batches committed", func() bool { return p.Status().HighWatermark == batch.Offset(count) })
	if _, err := p.DeleteRecords(t.Context(), start); err != nil {
		t.Fatal(err)
	}
	return id
}

// corruptBatch flips a bit in the nth batch of the first segment of a topic's partition 0.
func corruptBatch(t *testing.T, fs vfs.FS, topic *metadata.Topic, nth int) {
	t.Helper()
	rewriteFile(t, fs, filesOf(t, fs, seglog.GroupID(topic.Partitions[0].Group), ".log")[0], func(b []byte) []byte {
		at := 0
		for range nth + 1 {
			at += bytes.Index(b[at:], []byte("record")) + 1
		}
		b[at] ^= 1
		return b
	})
}

// offline.DiscardCorrupt rejects one of three replicas, whichever of its files are corrupt.
func TestDiscardRejectsReplicatedPartition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 1, 3))
		leader := c.leader(topic, 0)
		fillAndTrim(t, c.nodes[leader], topic, 5, 5) // drops the first segment and its snapshot
		eventually(t, "the first segment dropped", func() bool {
			snapshots := filesOf(t, c.fs[leader], 1, ".base")
			return len(snapshots) == 1 && !strings.HasSuffix(snapshots[0], "02.base")
		})
		c.stopAll()
		for _, suffixes := range [][]string{{".base"}, {".log"}, {".base", ".log"}} {
			fs := c.fs[leader].(*memfs.FS).KillClone()
			for _, suffix := range suffixes {
				rewriteFile(t, fs, filesOf(t, fs, 1, suffix)[0], func(b []byte) []byte { b[30] ^= 1; return b })
			}
			before := listing(t, fs, config.Dir)
			found, err := offline.Inspect(offlineEnv(fs, 0), config.Dir)
			if err != nil || found.Groups[1].Opens || found.Groups[1].Salvageable {
				t.Errorf("corrupt %v: Inspect = %+v, %v", suffixes, found.Groups, err)
			}
			if _, err := offline.DiscardCorrupt(offlineEnv(fs, 0), config.Dir, "payments", 0, confirmed, confirmed); err == nil || listing(t, fs, config.Dir) != before {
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
	n := open(t, mem, 1)
	topic := create(t, n, "payments", 1)
	id := fillAndTrim(t, n, topic, count, start)
	want, _ := readAll(t, n, topic)
	closeNode(t, n)
	for nth := range start {
		fs := mem.KillClone()
		corruptBatch(t, fs, topic, nth)
		plan, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, confirmed, confirmed)
		if loss := plan.Partition.Loss; err != nil || loss.Records() > 0 || loss.Truncates {
			t.Fatalf("corrupt offset %d: loss = %+v, %v", nth, loss, err)
		}
		n := open(t, fs, 1)
		if got, offsets := readAll(t, n, topic); !bytes.Equal(got, want) {
			t.Errorf("corrupt offset %d: the partition serves %v", nth, offsets)
		}
		if a := produce(t, n, topic, id, count-1); a.Err != nil || a.Decision.Outcome != dedupe.Duplicate {
			t.Errorf("corrupt offset %d: retry = %+v", nth, a)
		}
		if a := produce(t, n, topic, id, count); a.Err != nil || a.Base != count {
			t.Errorf("corrupt offset %d: next batch = %+v", nth, a)
		}
		closeNode(t, n)
	}
}

// commitOffset appends a commit to partition 0 of __consumer_offsets. Offset -1 deletes it.
func commitOffset(t *testing.T, n *Node, name string, topic *metadata.Topic, index int32, offset int64) {
	t.Helper()
	offsets, err := n.InternalTopic(t.Context(), metadata.OffsetsTopic)
	if err != nil {
		t.Fatal(err)
	}
	key := kmsg.OffsetCommitKey{Version: 1, Group: name, Topic: topic.Name, Partition: index}
	var value []byte
	if offset >= 0 {
		value = (&kmsg.OffsetCommitValue{Version: 4, Offset: offset, TopicID: topic.ID, Metadata: "record"}).AppendTo(nil)
	}
	b := record.Append(make([]byte, batch.HeaderSize), 0, key.AppendTo(nil), value)
	d := make(done, 1)
	submit(t, n, offsets, &partition.Submission{Batch: b, Header: batch.PutHeader(b, 1, 1000), Done: d})
	if a := <-d; a.Err != nil {
		t.Fatal(a.Err)
	}
}

// committedOffsets replays __consumer_offsets like a coordinator, for partition 0 of a topic.
func committedOffsets(t *testing.T, n *Node, topic string, names ...string) (offsets []int64) {
	t.Helper()
	log, _ := n.Topics().ByName(metadata.OffsetsTopic)
	all, _ := readAll(t, n, log)
	groups := store.New(store.Settings{}, func() store.Timestamp { return 0 })
	for len(all) > 0 {
		h, _ := batch.ParseHeader(all)
		for r, err := range record.All(all[batch.HeaderSize:h.Size], h) {
			if err = errors.Join(err, groups.Replay(store.Record{Key: r.Key, Value: r.Value})); err != nil {
				t.Fatal(err)
			}
		}
		all = all[h.Size:]
	}
	for _, name := range names {
		c := groups.Committed(name, []store.Partition{{Topic: topic}})
		if offsets = append(offsets, -1); c[0].Offset != nil {
			offsets[len(offsets)-1] = c[0].Offset.Offset
		}
	}
	return offsets
}

// withGroups returns a stopped node with offsets 2 to 9 in payments/0, and groups at every offset.
func withGroups(t *testing.T) (fs *memfs.FS, topic *metadata.Topic, names []string) {
	t.Helper()
	fs, cfg := memfs.New(), config
	cfg.Settings.OffsetsPartitions = 1
	n := openWith(t, fs, cfg)
	topic = create(t, n, "payments", 2)
	fillAndTrim(t, n, topic, 10, 2)
	for offset := range int64(11) {
		names = append(names, fmt.Sprintf("at-%02d", offset))
		commitOffset(t, n, names[offset], topic, 0, 10-offset) // replaced by the next one
		commitOffset(t, n, names[offset], topic, 0, offset)
	}
	commitOffset(t, n, "deleted", topic, 0, 10)
	commitOffset(t, n, "deleted", topic, 0, -1)
	commitOffset(t, n, "other-partition", topic, 1, 10)
	commitOffset(t, n, "earlier-topic", &metadata.Topic{Name: topic.Name}, 0, 10)
	closeNode(t, n)
	return fs, topic, names
}

// Wherever the process or the machine stops, a repeated call leaves every committed offset inside
// the kept records.
func TestDiscardClampsCommittedOffsets(t *testing.T) {
	t.Parallel()
	mem, topic, names := withGroups(t)
	corruptBatch(t, mem, topic, 2) // the first live record
	corruptBatch(t, mem, topic, 6) // offset 7, since the search no longer finds offset 2
	rng := rand.New(rand.NewPCG(1, 1))
	type crash struct {
		fs   *memfs.FS
		boot byte
	}
	var crashes []crash
	fs := errfs.Wrap(mem, onOp(func(op errfs.Op) {
		if op.Kind != errfs.OpRead && op.Kind != errfs.OpList && op.Kind != errfs.OpSize {
			crashes = append(crashes, crash{mem.KillClone(), 1}, crash{mem.CrashClone(50, rng), 2})
		}
	}))
	plan, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, confirmed, confirmed)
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
		if i%crashStride != 0 {
			continue
		}
		_, err := offline.DiscardCorrupt(offlineEnv(c.fs, c.boot), config.Dir, "payments", 0, confirmed, confirmed)
		if err != nil && !strings.Contains(err.Error(), "not corrupt") {
			t.Fatalf("crash %d: %v", i, err)
		}
		n := open(t, c.fs, c.boot)
		if got := committedOffsets(t, n, "payments", names...); !slices.Equal(got, []int64{0, 1, 3, 3, 4, 5, 6, 7, 7, 7, 7}) {
			t.Errorf("crash %d: committed offsets = %v", i, got)
		}
		if _, offsets := readAll(t, n, topic); !slices.Equal(offsets, []batch.Offset{3, 4, 5, 6}) {
			t.Errorf("crash %d: the partition serves %v", i, offsets)
		}
		closeNode(t, n)
	}
}

// A corrupt __consumer_offsets must be repaired first, or its offsets would escape the clamp.
func TestDiscardWithCorruptOffsetsTopic(t *testing.T) {
	t.Parallel()
	fs, topic, names := withGroups(t)
	corruptBatch(t, fs, topic, 5)
	// after the groups in names
	corruptBatch(t, fs, &metadata.Topic{Partitions: []metadata.Partition{{Group: 3}}}, 22)
	before := listing(t, fs, config.Dir)
	_, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, confirmed, confirmed)
	if err == nil || !strings.Contains(err.Error(), "__consumer_offsets/0 is corrupt too") || listing(t, fs, config.Dir) != before {
		t.Fatalf("DiscardCorrupt = %v, or files were changed", err)
	}
	for _, name := range []string{metadata.OffsetsTopic, "payments"} {
		if _, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, name, 0, confirmed, confirmed); err != nil {
			t.Fatal(err)
		}
	}
	n := open(t, fs, 1)
	defer closeNode(t, n)
	if got := committedOffsets(t, n, "payments", names...); !slices.Equal(got, []int64{0, 1, 2, 3, 4, 5, 5, 5, 5, 5, 5}) {
		t.Errorf("committed offsets = %v", got)
	}
}

// Corruption in the outdated part of __consumer_offsets does not take a committed offset back.
func TestDiscardBelowLogStartKeepsCommittedOffsets(t *testing.T) {
	t.Parallel()
	fs, cfg := memfs.New(), config
	cfg.Settings.OffsetsPartitions = 1
	n := openWith(t, fs, cfg)
	topic := create(t, n, "payments", 1)
	for offset := range int64(10) {
		commitOffset(t, n, "billing", topic, 0, offset)
	}
	offsets, _ := n.Topics().ByName(metadata.OffsetsTopic)
	p, _ := n.Partition(offsets.ID, 0)
	if _, err := p.DeleteRecords(t.Context(), 8); err != nil {
		t.Fatal(err)
	}
	closeNode(t, n)
	corruptBatch(t, fs, offsets, 2)
	if _, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, offsets.Name, 0, confirmed, confirmed); err != nil {
		t.Fatal(err)
	}
	n = open(t, fs, 1)
	defer closeNode(t, n)
	if got := committedOffsets(t, n, "payments", "billing"); got[0] != 9 {
		t.Errorf("committed offset = %d, want 9", got[0])
	}
}

// No broker can start between the confirmation and the change, even in a directory without LOCK.
func TestDiscardHoldsLockDuringConfirmation(t *testing.T) {
	t.Parallel()
	fs, topic, _ := withGroups(t)
	corruptBatch(t, fs, topic, 5)
	before := listing(t, fs, config.Dir)
	if err := fs.Remove(config.Dir + "/" + lockName); err != nil {
		t.Fatal(err)
	}
	_, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, func(offline.DiscardPlan) error {
		_, err := Open(t.Context(), env(t, fs, 1), config)
		return err
	}, confirmed)
	if !errors.Is(err, datadir.ErrInUse) || listing(t, fs, config.Dir) != before {
		t.Errorf("DiscardCorrupt = %v, want ErrInUse and no change", err)
	}
}

// These tests accept a loss in a sealed segment of a partition that is not compacted, which raises
// its log start.

// A consumer group below the new log start may skip to the end unless the operator resets it. So a
// command that is killed and repeated must still name the group.
func TestRepeatedAcceptLossNamesGroupsBelowTheLogStart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{}, nil, 0)
		l.stopAll()
		mem := l.fs[0].(*memfs.FS)
		flipInLog(t, mem, "<31>", 0)
		var killed []*memfs.FS
		first, err := l.acceptLoss(errfs.Wrap(mem, onOp(func(op errfs.Op) {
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
	inBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{}, nil, 0)
		defer l.stopAll()
		l.stop(0)
		flipInLog(t, l.fs[0], "<31>", 0)
		_, err := l.acceptLoss(l.fs[0], 0)
		mustSucceed(t, err)
		l.mustStartAt(0, l.founders[0]) // tolerates the exit after the removal
		l.mustStartAt(3, "node4:9192", l.founders...)
		mustSucceed(t, adminOf(l.nodes[1]).ChangeNodeState(t.Context(), 1, "", metadata.NodeDecommissioning))
		eventually(t, "node 1 is removed", func() bool {
			node, _ := l.nodes[1].Topics().Node(1)
			return node.State == metadata.NodeRemoved
		})
	})
}

// The discarded end of the log includes the entries by which the partition shrank to this replica.
func TestDiscardAfterMoveLeavesPartitionWritable(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2}, func(t *testing.T, m *movingPartition) {
		m.write()
		m.moveTo(3)
		m.awaitSettled(3)
		topic := m.topic()
		eventually(t, "node 3 knows that the move has ended", func() bool {
			known, _ := m.nodes[2].Topics().ByID(topic.ID)
			return known.Partitions[0].Settled()
		})
		m.stop(2)
		corruptBatch(t, m.fs[2], topic, 1)
		plan, err := offline.DiscardCorrupt(offlineEnv(m.fs[2], m.boots[2]), config.Dir, "payments", 0, confirmed, confirmed)
		if err != nil || plan.Partition.Loss.Tail.First != 1 {
			t.Fatalf("loss = %+v, %v; want the records from offset 1", plan.Partition.Loss, err)
		}
		m.restart(2)
		m.written = 1
		m.write()
		m.moveTo(1, 3) // a new replica replays the closing entries
		m.awaitSettled(1, 3)
	})
}
