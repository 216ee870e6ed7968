package partition

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Records are written as in reuse_test.go.

// deleteAll starts a new segment on every replica, and has the leader delete all records. The
// result is that of the deletion, once it has ended.
func (n *clusterNode) deleteAll() *pending {
	for _, other := range n.c.nodes {
		if !other.Stopped {
			other.p.loop.Post(func(time.Time) { other.p.sm.raft.RequestRoll() })
		}
	}
	n.c.Run()

	p := newPending()
	n.p.loop.Post(func(time.Time) {
		n.p.sm.deleteRecords(deletion{
			before:   -1,
			canceled: func() bool { return false },
			done: func(start batch.Offset, err error) {
				p.ReleaseBuffer()
				p.Done(Ack{Base: start, Err: err})
			},
		})
	})
	n.c.Run()
	return p
}

func (n *clusterNode) wantGone(offset batch.Offset) {
	n.c.T.Helper()
	n.c.Advance(time.Second)
	if stored, _ := n.p.readStored(nil, offset, offset+1, 1, true); len(stored) > 0 {
		n.c.T.Fatalf("node %d still has offset %d", n.ID, offset)
	}
}

func TestDeletedOriginalIsComparedByItsDigest(t *testing.T) {
	const records = "x/a=1 b=2"
	for name, change := range leaderChanges() {
		t.Run(name, func(t *testing.T) {
			c, l := rejectingCluster(t)
			l.stored(gzipped(t, recordsOf(7, 0, records)))
			c.expect(l.deleteAll(), 2, nil)
			l.wantGone(0)
			l = change(c, l)
			l.wantGone(0)

			for _, other := range []string{"x/a=1 b=3", "x/a=1 c=2", "y/a=1 b=2", "a=1 b=2", "b=2 x/a=1"} {
				wantReuseRejected(t, l.produce(recordsOf(7, 0, other)))
			}
			b := recordsOf(7, 0, records)
			for _, retry := range [][]byte{b, restamped(b), gzipped(t, restamped(b)), recordsOf(7, 0, "x/a=2 b=2")} {
				wantReuse(t, l.produce(retry), 0, NotReused)
			}
			wantReuse(t, l.produce(recordsOf(7, 0, "x,y/a=1 b=2")), 0, ReuseUnknown)

			// The next batch brings a checksum, which covers the digest.
			c.Advance(2 * maxClockInterval)
			l.stored(recordsOf(7, 2, "next=1"))
			c.wantDiverged()
			c.settle()
		})
	}
}

func TestKeysDecideAfterTheOriginalIsDeleted(t *testing.T) {
	c, l := keysCluster(t, rejectReuse)
	wantAck(t, l.produce(recordsOf(7, 0, "a=1")), 0, 0)
	wantAck(t, l.produce(recordsOf(8, 0, "a=1 b=1")), 1, 1)
	wantAck(t, l.produce(recordsOf(9, 0, "a=1")), 0, 1)
	c.expect(l.deleteAll(), 3, nil)
	l.wantGone(0)

	wantReuse(t, l.produce(recordsOf(7, 0, "a=1")), 0, NotReused)
	wantReuse(t, l.produce(recordsOf(8, 0, "a=1 b=1")), 1, ReuseUnknown)
	wantReuse(t, l.produce(recordsOf(9, 0, "a=1")), 0, NotReused)

	wantReuse(t, l.produce(recordsOf(7, 0, "c=1")), 3, ReuseDecidedByKeys)
	wantReuse(t, l.produce(recordsOf(8, 0, "d=1 e=1")), 4, ReuseDecidedByKeys)
	wantReuse(t, l.produce(recordsOf(9, 0, "f=1")), 6, ReuseDecidedByKeys)
	wantReuseRejected(t, l.produce(recordsOf(7, 0, "=without-key")))
}

func TestExpiredOriginalIsComparedAfterARestart(t *testing.T) {
	settings := func(s *Settings) { s.RejectReuse, s.Retention = true, time.Minute }
	s := openWith(t, memfs.New(), 1, settings)
	defer func() { s.close() }()
	b := keyed(7, 0, s.clock.Now(), "a=1")
	wantReuse(t, s.produce(b), 0, NotReused)

	s.roll()
	s.maintain(raftgroup.TaskRetention)
	s.clock.Advance(time.Hour)
	s.maintain(raftgroup.TaskRetention)
	if start := s.partition.Status().LogStart; start != 1 {
		t.Fatalf("log start offset = %d, want 1", start)
	}

	// The digest comes first from its entry, and then from a snapshot.
	for range 2 {
		s = s.reopen(settings)
		wantReuse(t, s.produce(b), 0, NotReused)
		wantReuseRejected(t, s.produce(keyed(7, 0, s.clock.Now(), "a=2")))
		s.put("b=1")
		s.roll()
	}
}

// The original is removed between the start of a comparison and its read.
func TestComparisonIsRepeatedWithANewDigest(t *testing.T) {
	c, l := rejectingCluster(t)
	l.stored(recordsOf(7, 0, "a=1"))
	l.keyJobsHeld[keydedup.JobCompare] = true
	other := l.submit(recordsOf(7, 0, "a=2"), -1)
	c.expect(l.deleteAll(), 1, nil)
	l.wantGone(0)

	l.keyJobsHeld[keydedup.JobCompare] = false
	c.expect(other, -1, ErrSequenceReused)
}

func TestDeletionWaitsForItsDigests(t *testing.T) {
	c, l := rejectingCluster(t)
	l.stored(recordsOf(7, 0, "a=1"))
	l.stored(recordsOf(8, 0, "b=1"))
	l.keyJobsHeld[keydedup.JobDigest] = true
	deleted := l.deleteAll()

	// Writes go on meanwhile, and push the batch of producer 8 out of its window.
	for sequence := range batch.Sequence(5) {
		l.stored(recordsOf(8, sequence+1, "b=1"))
	}
	wantWaiting(t, deleted)
	l.keyJobsHeld[keydedup.JobDigest] = false
	c.expect(deleted, 2, nil)
	if n := l.p.sm.table.DigestedProducers(); n != 1 {
		t.Errorf("%d producers have digests, want 1", n)
	}
}

// Each new batch of duplicates lies below the offset to which the log is deleted.
func TestDuplicatesDoNotDelayADeletion(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.produce(recordsOf(7, 0, "a=1")), 0, 0)
	l.keyJobsHeld[keydedup.JobDigest] = true
	deleted := l.deleteAll()
	wantAck(t, l.produce(recordsOf(7, 1, "a=1")), 0, 1)

	job := l.keyJobs[keydedup.JobDigest]
	l.keyJobs[keydedup.JobDigest] = nil
	job()
	c.expect(deleted, 1, nil)
}

func TestDeposedLeaderProposesNoDigests(t *testing.T) {
	c, l := rejectingCluster(t)
	l.stored(recordsOf(7, 0, "a=1"))
	l.keyJobsHeld[keydedup.JobDigest] = true
	deleted := l.deleteAll()
	next, _ := c.others(l)
	l.TransferTo(next.Node)
	l.keyJobsHeld[keydedup.JobDigest] = false
	if c.Until("the deletion to end", deleted.ended); deleted.ack.Err == nil {
		t.Fatal("the deletion has succeeded without its digests")
	}

	c.expect(next.deleteAll(), 1, nil)
	next.wantGone(0)
	wantReuseRejected(t, next.produce(recordsOf(7, 0, "a=2")))
	c.settle()
}

// More digests than fit one entry take several jobs. On a full disk, they give way to the deletion.
func TestDigestsOfManyProducers(t *testing.T) {
	for _, k := range []struct {
		producers, want int
		full            bool
	}{
		{dedupe.MaxDigestsPerEntry + 1, dedupe.MaxDigestsPerEntry + 1, false},
		{maxDigestsOnFullDisk, maxDigestsOnFullDisk, true},
		{maxDigestsOnFullDisk + 1, 0, true},
	} {
		s := openWith(t, memfs.New(), 1, func(s *Settings) { s.ProducersMax = 10_000 })
		var all []*pending
		for id := range batch.ProducerID(k.producers) {
			all = append(all, s.submit(recordsOf(id, 0, "a=1")))
		}
		for _, p := range all {
			must(t, p.wait(t).Err)
		}

		s.host.full.Store(k.full)
		start, err := s.partition.DeleteRecords(t.Context(), -1)
		var got int
		s.do(func(time.Time) { got = s.partition.sm.table.DigestedProducers() })
		if err != nil || start != batch.Offset(k.producers) || got != k.want {
			t.Errorf("%+v: log start offset = %d, %v; %d producers have digests", k, start, err, got)
		}
		s.close()
	}
}

func TestUnreadableOriginalIsDeletedAndItsRetrySucceeds(t *testing.T) {
	var failing atomic.Bool
	s := openWith(t, errfs.Wrap(memfs.New(), failReads{&failing}), 1, rejectReuse)
	defer s.close()
	b := recordsOf(7, 0, "a=1")
	wantReuse(t, s.produce(b), 0, NotReused)
	s.roll()

	failing.Store(true)
	_, err := s.partition.DeleteRecords(t.Context(), -1)
	failing.Store(false)
	must(t, err)
	s.settle()
	wantReuse(t, s.produce(b), 0, ReuseUnknown)
}

// A release that the cluster can still return to could not read the entry.
func TestDigestsWaitForClusterVersion6(t *testing.T) {
	c := newCluster(t, 1, func(c *cluster) { c.configure, c.rules = rejectReuse, dedupe.Rules3 })
	l := c.leader()
	l.stored(recordsOf(7, 0, "a=1"))
	c.expect(l.deleteAll(), 1, nil)
	if table := l.p.sm.table; table.Rules() != dedupe.Rules3 || table.DigestedProducers() > 0 {
		t.Fatalf("rules = %d, %d producers have digests; want Rules3 and none", table.Rules(), table.DigestedProducers())
	}

	l.stored(recordsOf(7, 1, "b=1"))
	l.rules.Store(uint32(dedupe.Rules4))
	c.expect(l.deleteAll(), 2, nil)
	l.wantGone(1)
	wantReuse(t, l.produce(recordsOf(7, 0, "a=1")), 0, ReuseUnknown)
	wantReuseRejected(t, l.produce(recordsOf(7, 1, "b=2")))
}

// The batches of an active producer leave its window before they are deleted.
func TestDeletionBehindTheWindowsWritesNoDigests(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	for sequence := range batch.Sequence(7) {
		must(t, s.produce(recordsOf(7, sequence, "a=1")).Err)
	}

	_, err := s.partition.DeleteRecords(t.Context(), 2)
	must(t, err)
	if kinds := s.kinds(); slices.Contains(kinds, seglog.KindDigests) {
		t.Errorf("entries = %v, want no digests", kinds)
	}
}
