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

// wantGapAfterRejection checks that a batch got a retriable error because its predecessor just did.
func wantGapAfterRejection(t *testing.T, a Ack) {
	t.Helper()
	if a.Err != errGapAfterRejection || !errors.Is(a.Err, raftgroup.ErrNotLeader) || a.Base != -1 {
		t.Fatalf("response = %+v, want errGapAfterRejection", a)
	}
}

// wantRejected checks that a batch got ErrRejected for reason.
func wantRejected(t *testing.T, a Ack, reason dedupe.Reason) {
	t.Helper()
	if !errors.Is(a.Err, ErrRejected) || a.Decision.Reason != reason {
		t.Fatalf("unexpected response %+v, want %v", a, reason)
	}
}

// A follower rejects the first of several batches and is the leader when the others arrive. They
// get retriable errors until the first is retried. This holds for a known producer, a new one and a
// new epoch.
func TestRejectionByFutureLeaderKeepsGapsRetriable(t *testing.T) {
	c := newCluster(t, 201, nil)
	l := c.leader()
	soon, _ := c.others(l)
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(0))
	l.stored(batchOf(9, 0, 0, 1, []byte("epoch 0")))
	producers := [][]byte{sequence(1), batchOf(8, 0, 0, 1, []byte("a")), batchOf(9, 1, 0, 1, []byte("epoch 1"))}
	later := [][]byte{
		sequence(2), batchOf(8, 0, 1, 1, []byte("b")), batchOf(9, 1, 1, 1, []byte("b")),
		sequence(3), batchOf(8, 0, 2, 1, []byte("c")), batchOf(9, 1, 2, 1, []byte("c")),
	}
	for _, b := range producers {
		if a := soon.produce(b); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
			t.Fatalf("follower's response = %+v, want ErrNotLeader", a)
		}
	}
	l.p.TransferLeadership(soon.ReplicaID())
	c.Until("the transferee to lead", func() bool { return soon.p.Status().Ready })
	for _, b := range later {
		wantGapAfterRejection(t, soon.produce(b))
	}
	for _, b := range producers {
		soon.stored(b)
	}
	for _, b := range later[3:] { // rejected earlier, but not next in sequence
		wantGapAfterRejection(t, soon.produce(b))
	}
	for _, b := range later {
		soon.stored(b)
	}
	wantGapAfterFailover(t, soon.produce(sequence(5)))
	c.Advance(reorder.GracePeriod)
	wantRejected(t, soon.produce(sequence(5)), dedupe.SequenceGap)
}

// Batches proposed during a failed leadership transfer get a retriable error, and so do later
// batches until the producer has retried the first.
func TestFailedLeaderTransferKeepsGapsRetriable(t *testing.T) {
	c := newCluster(t, 202, nil)
	l := c.leader()
	a, _ := c.others(l)
	l.stored(sequence(0))
	c.Cut[[2]int{l.ID, a.ID}] = true
	transfer := l.p.TransferLeadership(a.ReplicaID())
	held, gap := l.submit(sequence(1), -1), l.submit(sequence(5), -1)
	c.Advance(700 * time.Millisecond)
	for _, p := range []*pending{held, gap} { // the rejection depends on the withdrawn batch
		if !p.ended() || !errors.Is(p.ack.Err, raftgroup.ErrNotLeader) {
			t.Fatalf("done = %v, response = %+v", p.ended(), p.ack)
		}
	}
	clear(c.Cut)
	c.Until("the transfer to end", func() bool { return isClosed(transfer) })
	if !l.p.Status().Ready {
		t.Fatal("not the leader after the failed transfer")
	}
	wantGapAfterRejection(t, l.produce(sequence(2)))
	l.stored(sequence(1))
	l.stored(sequence(2))
	wantGapAfterRejection(t, l.produce(sequence(6))) // 5 got a retriable error too
	c.Advance(reorder.RetryTimeout)
	wantRejected(t, l.produce(sequence(6)), dedupe.SequenceGap)
}

// A deposed leader's batches in flight are truncated, and then it leads again.
func TestTruncationKeepsGapsRetriable(t *testing.T) {
	c := newCluster(t, 203, nil)
	old := c.leader()
	old.stored(sequence(0))
	old.Isolate(true)
	all, leader := old.submit(sequence(1), -1), old.submit(batchOf(8, 0, 0, 1, []byte("acks=1")), 1)
	next := c.leader(old.ID)
	next.stored(batchOf(-1, -1, -1, 1, []byte("at the same index")))
	old.Isolate(false)
	c.Until("the responses", func() bool { return all.ended() && leader.ended() })
	if !errors.Is(all.ack.Err, raftgroup.ErrLeadershipLost) || !errors.Is(leader.ack.Err, raftgroup.ErrLeadershipLost) {
		t.Fatalf("unexpected responses %+v, %+v", all.ack, leader.ack)
	}
	c.Until("the old leader to lead again", func() bool { next.p.TransferLeadership(old.ReplicaID()); return old.p.Status().Ready })
	wantGapAfterRejection(t, old.produce(sequence(2)))
	old.stored(sequence(1))
	old.stored(sequence(2))
	wantGapAfterRejection(t, old.produce(batchOf(8, 0, 1, 1, []byte("follows the batch with acks=1"))))
}

// The first batch of a possibly expired producer is truncated. The next batch is not accepted in
// its place.
func TestTruncatedFirstBatchKeepsItsPlace(t *testing.T) {
	c := newCluster(t, 204, func(c *cluster) { c.expired = 100 })
	old := c.leader()
	old.stored(sequence(0))
	old.Isolate(true)
	first := old.submit(batchOf(8, 0, 5, 1, []byte("a")), -1)
	next := c.leader(old.ID)
	next.stored(batchOf(-1, -1, -1, 1, []byte("at the same index")))
	old.Isolate(false)
	c.Until("the response", first.ended)
	if !errors.Is(first.ack.Err, raftgroup.ErrLeadershipLost) {
		t.Fatalf("unexpected response %+v", first.ack)
	}
	c.Until("the old leader to lead again", func() bool { next.p.TransferLeadership(old.ReplicaID()); return old.p.Status().Ready })
	wantGapAfterRejection(t, old.produce(batchOf(8, 0, 6, 1, []byte("b"))))
	wantGapAfterFailover(t, old.produce(batchOf(8, 0, 5, 1, []byte("a"))))
	old.stored(batchOf(8, 0, 5, 1, []byte("a")))
	old.stored(batchOf(8, 0, 6, 1, []byte("b")))
}

// A batch is rejected on a full disk, and there is space when the later ones arrive. The sequence
// may wrap in between.
func TestFullDiskKeepsGapsRetriable(t *testing.T) {
	for _, first := range []batch.Sequence{0, 5, math.MaxInt32 - 2, math.MaxInt32 - 1, math.MaxInt32} {
		s := openWithExpired(t, func(*Settings) {})
		seq := func(i int32) []byte { return next(7, batch.AddSequence(first, i)) }
		s.accepted(seq(0))
		s.host.full.Store(true)
		for i := range int32(2) {
			if a := s.produce(seq(i + 1)); !errors.Is(a.Err, ErrDiskFull) {
				t.Fatalf("on a full disk: %+v", a)
			}
		}
		s.host.full.Store(false)
		wantGapAfterRejection(t, s.produce(seq(2)))
		wantGapAfterRejection(t, s.produce(seq(3)))
		for i := range int32(4) {
			if a := s.produce(seq(i)); a.Err != nil {
				t.Fatalf("batch %d: %+v", i, a)
			}
		}
		wantRejected(t, s.produce(seq(5)), dedupe.SequenceGap)
		s.close()
	}
}

// A retriable rejection does not cover another epoch, a stale batch, or the first rejected batch
// itself. An oversized batch is not expected to be retried.
func TestUnrelatedRejectionsStayFatal(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	for epoch := range batch.Epoch(2) {
		for i := range batch.Sequence(7) {
			s.accepted(batchOf(7, epoch, i, 1, []byte("x")))
		}
	}
	wantRejected(t, s.produce(batchOf(7, 1, 8, 1, []byte("x"))), dedupe.SequenceGap)
	s.host.full.Store(true)
	for _, b := range [][]byte{batchOf(7, 1, 9, 1, []byte("x")), batchOf(8, 0, 3, 1, []byte("x")), batchOf(7, 0, 0, 1, []byte("x"))} {
		if a := s.produce(b); !errors.Is(a.Err, ErrDiskFull) {
			t.Fatalf("on a full disk: %+v", a)
		}
	}
	s.host.full.Store(false)
	wantRejected(t, s.produce(batchOf(7, 1, 8, 1, []byte("x"))), dedupe.SequenceGap)
	wantRejected(t, s.produce(batchOf(7, 1, 9, 1, []byte("x"))), dedupe.SequenceGap)
	wantRejected(t, s.produce(batchOf(7, 1, 1, 1, []byte("x"))), dedupe.Stale)
	wantRejected(t, s.produce(batchOf(7, 0, 1, 1, []byte("x"))), dedupe.OldEpoch)
	wantRejected(t, s.produce(batchOf(7, 2, 10, 1, []byte("x"))), dedupe.EpochNotFromZero)
	wantRejected(t, s.produce(batchOf(8, 0, 3, 1, []byte("x"))), dedupe.UnknownProducerNotFromZero)
	wantGapAfterRejection(t, s.produce(batchOf(7, 1, 10, 1, []byte("x"))))
	if a := s.produce(batchOf(7, 1, 7, 2, make([]byte, testMaxMessageBytes))); !errors.Is(a.Err, ErrTooLarge) {
		t.Fatalf("%+v", a)
	}
	s.clock.Advance(reorder.RetryTimeout)
	wantRejected(t, s.produce(batchOf(7, 1, 9, 1, []byte("x"))), dedupe.SequenceGap)
}

// A producer that lost a batch and keeps retrying the next one eventually gets the fatal error.
func TestPersistentGapBecomesFatal(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	s.accepted(next(7, 0))
	s.host.full.Store(true)
	s.produce(next(7, 1)) // never sent again
	s.host.full.Store(false)
	for waited := time.Duration(0); ; waited += time.Second {
		a := s.produce(next(7, 2))
		if a.Err != errGapAfterRejection {
			wantRejected(t, a, dedupe.SequenceGap)
			if waited != reorder.RetryTimeout {
				t.Errorf("fatal error after %v, want RetryTimeout", waited)
			}
			return
		}
		s.clock.Advance(time.Second)
	}
}
