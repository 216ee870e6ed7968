package partition

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// outrun demands that a batch is refused because one before it was, a moment ago.
func outrun(t *testing.T, a Ack) {
	t.Helper()
	if a.Err != errGapAfterRejection || !errors.Is(a.Err, raftgroup.ErrNotLeader) || a.Base != -1 {
		t.Fatalf("the answer to a batch behind one that was put off: %+v", a)
	}
}

// refusedFor demands the verdict that a batch is out of order, for a reason.
func refusedFor(t *testing.T, a Ack, reason dedupe.Reason) {
	t.Helper()
	if !errors.Is(a.Err, ErrRejected) || a.Decision.Reason != reason {
		t.Fatalf("answer %+v, want %v", a, reason)
	}
}

// A replica is asked too early for the first of several batches, and leads when the others come: they are to come again,
// behind the first. That is so for a producer that is known, for one that begins, and for one with a new epoch.
func TestClusterPutOffAtALeaderChange(t *testing.T) {
	c := newCluster(t, 201, nil)
	l := c.leader()
	soon, _ := c.others(l)
	c.until("all in sync", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(0))
	l.stored(batchOf(9, 0, 0, 1, []byte("epoch 0")))
	producers := [][]byte{sequence(1), batchOf(8, 0, 0, 1, []byte("a")), batchOf(9, 1, 0, 1, []byte("epoch 1"))}
	behind := [][]byte{
		sequence(2), batchOf(8, 0, 1, 1, []byte("b")), batchOf(9, 1, 1, 1, []byte("b")),
		sequence(3), batchOf(8, 0, 2, 1, []byte("c")), batchOf(9, 1, 2, 1, []byte("c")),
	}
	for _, b := range producers {
		if a := soon.produce(b); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
			t.Fatalf("a follower answers %+v", a)
		}
	}
	l.p.TransferLeadership(replicaOf(soon.n))
	c.until("the other leads", func() bool { return soon.p.Status().Ready })
	for _, b := range behind {
		outrun(t, soon.produce(b))
	}
	for _, b := range producers {
		soon.stored(b)
	}
	for _, b := range behind[3:] { // of what was put off, not the next one
		outrun(t, soon.produce(b))
	}
	for _, b := range behind {
		soon.stored(b)
	}
	doubted(t, soon.produce(sequence(5)))
	c.pass(reorder.GracePeriod)
	refusedFor(t, soon.produce(sequence(5)), dedupe.Gap)
}

// A hand-over that fails withdraws what was proposed in the meantime, and the leader goes on.
func TestClusterPutOffByAHandOver(t *testing.T) {
	c := newCluster(t, 202, nil)
	l := c.leader()
	a, _ := c.others(l)
	l.stored(sequence(0))
	c.cut[[2]int{l.n, a.n}] = true
	l.p.TransferLeadership(replicaOf(a.n))
	held, gap := l.submit(sequence(1), -1), l.submit(sequence(5), -1)
	c.pass(700 * time.Millisecond)
	for _, p := range []*pending{held, gap} { // the verdict rests on what was withdrawn
		if !p.ended() || !errors.Is(p.ack.Err, raftgroup.ErrNotLeader) {
			t.Fatalf("answered %v, %+v", p.ended(), p.ack)
		}
	}
	clear(c.cut)
	c.until("the end of the hand-over", func() bool { return l.p.sm.TestHooks().Raft().BasicStatus().LeadTransferee == 0 })
	if !l.p.Status().Ready {
		t.Fatal("it leads no more")
	}
	outrun(t, l.produce(sequence(2)))
	l.stored(sequence(1))
	l.stored(sequence(2))
	outrun(t, l.produce(sequence(6))) // 5 was put off, too
	c.pass(2 * reorder.RejectionTTL)
	refusedFor(t, l.produce(sequence(6)), dedupe.Gap)
}

// What a deposed leader had on its way is cut off, and then it leads again.
func TestClusterPutOffByACut(t *testing.T) {
	c := newCluster(t, 203, nil)
	old := c.leader()
	old.stored(sequence(0))
	c.isolate(old, true)
	all, leader := old.submit(sequence(1), -1), old.submit(batchOf(8, 0, 0, 1, []byte("acks=1")), 1)
	next := c.leader(old.n)
	next.stored(batchOf(-1, -1, -1, 1, []byte("at the same index")))
	c.isolate(old, false)
	c.until("the answers", func() bool { return all.ended() && leader.ended() })
	if !errors.Is(all.ack.Err, raftgroup.ErrLeadershipLost) || leader.ack.Err != nil {
		t.Fatalf("answers %+v, %+v", all.ack, leader.ack)
	}
	c.until("it can lead", func() bool { next.p.TransferLeadership(replicaOf(old.n)); return old.p.Status().Ready })
	outrun(t, old.produce(sequence(2)))
	old.stored(sequence(1))
	old.stored(sequence(2))
	goneOn := batchOf(8, 0, 1, 1, []byte("its producer has gone on"))
	doubted(t, old.produce(goneOn))
	c.pass(reorder.GracePeriod)
	refusedFor(t, old.produce(goneOn), dedupe.UnknownProducerNotFromZero)
}

// The first batch of a producer that may have been forgotten is cut off: what comes behind it is not taken as the beginning.
func TestClusterBeginningIsCutOff(t *testing.T) {
	c := newCluster(t, 204, func(c *cluster) { c.forgotten = 100 })
	old := c.leader()
	old.stored(sequence(0))
	c.isolate(old, true)
	first := old.submit(batchOf(8, 0, 5, 1, []byte("a")), -1)
	next := c.leader(old.n)
	next.stored(batchOf(-1, -1, -1, 1, []byte("at the same index")))
	c.isolate(old, false)
	c.until("the answer", first.ended)
	if !errors.Is(first.ack.Err, raftgroup.ErrLeadershipLost) {
		t.Fatalf("answer %+v", first.ack)
	}
	c.until("it can lead", func() bool { next.p.TransferLeadership(replicaOf(old.n)); return old.p.Status().Ready })
	outrun(t, old.produce(batchOf(8, 0, 6, 1, []byte("b"))))
	doubted(t, old.produce(batchOf(8, 0, 5, 1, []byte("a"))))
	old.stored(batchOf(8, 0, 5, 1, []byte("a")))
	old.stored(batchOf(8, 0, 6, 1, []byte("b")))
}

// A batch is refused on a full disk, and there is room when those behind it come. The sequences may begin anew in between.
func TestPutOffOnAFullDisk(t *testing.T) {
	for _, first := range []batch.Sequence{0, 5, math.MaxInt32 - 2, math.MaxInt32 - 1, math.MaxInt32} {
		s := openMarked(t, func(*Settings) {})
		seq := func(i int32) []byte { return next(7, batch.AddSequence(first, i)) }
		s.accepted(seq(0))
		s.host.full.Store(true)
		for i := range int32(2) {
			if a := s.produce(seq(i + 1)); !errors.Is(a.Err, ErrDiskFull) {
				t.Fatalf("on a full disk: %+v", a)
			}
		}
		s.host.full.Store(false)
		outrun(t, s.produce(seq(2)))
		outrun(t, s.produce(seq(3)))
		for i := range int32(4) {
			if a := s.produce(seq(i)); a.Err != nil {
				t.Fatalf("batch %d: %+v", i, a)
			}
		}
		refusedFor(t, s.produce(seq(5)), dedupe.Gap)
		s.close()
	}
}

// What was put off tells nothing of a batch of another incarnation, of one that is behind what is stored, and of the first
// that was put off itself. One that is too large does not come again.
func TestPutOffIsNoExcuse(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	for epoch := range batch.Epoch(2) {
		for i := range batch.Sequence(7) {
			s.accepted(batchOf(7, epoch, i, 1, []byte("x")))
		}
	}
	refusedFor(t, s.produce(batchOf(7, 1, 8, 1, []byte("x"))), dedupe.Gap)
	s.host.full.Store(true)
	for _, b := range [][]byte{batchOf(7, 1, 9, 1, []byte("x")), batchOf(8, 0, 3, 1, []byte("x")), batchOf(7, 0, 0, 1, []byte("x"))} {
		if a := s.produce(b); !errors.Is(a.Err, ErrDiskFull) {
			t.Fatalf("on a full disk: %+v", a)
		}
	}
	s.host.full.Store(false)
	refusedFor(t, s.produce(batchOf(7, 1, 8, 1, []byte("x"))), dedupe.Gap)
	refusedFor(t, s.produce(batchOf(7, 1, 9, 1, []byte("x"))), dedupe.Gap)
	refusedFor(t, s.produce(batchOf(7, 1, 1, 1, []byte("x"))), dedupe.Stale)
	refusedFor(t, s.produce(batchOf(7, 0, 1, 1, []byte("x"))), dedupe.OldEpoch)
	refusedFor(t, s.produce(batchOf(7, 2, 10, 1, []byte("x"))), dedupe.EpochNotFromZero)
	refusedFor(t, s.produce(batchOf(8, 0, 3, 1, []byte("x"))), dedupe.UnknownProducerNotFromZero)
	outrun(t, s.produce(batchOf(7, 1, 10, 1, []byte("x"))))
	if a := s.produce(batchOf(7, 1, 7, 2, make([]byte, testMaxMessageBytes))); !errors.Is(a.Err, ErrTooLarge) {
		t.Fatalf("%+v", a)
	}
	s.clock.Advance(2 * reorder.RejectionTTL)
	refusedFor(t, s.produce(batchOf(7, 1, 9, 1, []byte("x"))), dedupe.Gap)
}

// A producer that has lost a batch asks again and again, and hears of it.
func TestPutOffComesToAnEnd(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	s.accepted(next(7, 0))
	s.host.full.Store(true)
	s.produce(next(7, 1)) // never sent again
	s.host.full.Store(false)
	for waited := time.Duration(0); ; waited += time.Second {
		a := s.produce(next(7, 2))
		if a.Err != errGapAfterRejection {
			refusedFor(t, a, dedupe.Gap)
			if waited < reorder.RejectionTTL || waited > 2*reorder.RejectionTTL {
				t.Errorf("the verdict comes after %v", waited)
			}
			return
		}
		s.clock.Advance(time.Second)
	}
}
