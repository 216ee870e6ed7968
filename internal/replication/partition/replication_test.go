package partition

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// Three replicas elect the preferred leader and replicate its batches.
func TestClusterElectsAndStores(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	if l.ID != 1 {
		t.Fatalf("node %d leads, want node 1", l.ID)
	}
	for i := range 20 {
		if base := l.stored(batchOf(7, 0, batch.Sequence(i), 1, []byte("x"))); int(base) != i {
			t.Fatalf("batch %d is stored at %d", i, base)
		}
	}
	if a := l.produce(batchOf(7, 0, 19, 1, []byte("x"))); a.Err != nil || a.Base != 19 || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry: %+v", a)
	}
	a, _ := c.others(l)
	if got := a.produce(batchOf(7, 0, 20, 1, []byte("x"))); !errors.Is(got.Err, raftgroup.ErrNotLeader) {
		t.Fatalf("follower's response = %+v, want ErrNotLeader", got)
	}
	if st := a.p.Status(); st.Leader != steptest.ReplicaOf(1) || st.Ready || st.HighWatermark != 20 {
		t.Fatalf("status of a follower: %+v", st)
	}
	if in := l.p.Leadership().InSync; len(in) != 3 {
		t.Fatalf("ISR = %v, want three replicas", in)
	}
}

// After the leader's process exits, another replica leads within 500 ms and gives retries their
// original offsets.
func TestRetriesKeepOffsetsAfterFailover(t *testing.T) {
	c := newCluster(t, 2, nil)
	l := c.leader()
	for i := range 5 {
		l.stored(batchOf(7, 0, batch.Sequence(i), 1, []byte("x")))
	}
	l.Kill(true)
	before := c.Clock.Now()
	next := c.leader(l.ID)
	if took := c.Clock.Now().Sub(before); took > 500*time.Millisecond {
		t.Errorf("failover took %v, want at most 500ms", took)
	}
	for i := range 5 {
		if a := next.produce(batchOf(7, 0, batch.Sequence(i), 1, []byte("x"))); a.Err != nil || int(a.Base) != i || a.Decision.Outcome != dedupe.Duplicate {
			t.Fatalf("retry %d: %+v", i, a)
		}
	}
	if base := next.stored(batchOf(7, 0, 5, 1, []byte("x"))); base != 5 {
		t.Fatalf("next offset = %d, want 5", base)
	}
}

// sequence returns the i-th one-record batch of producer 7.
func sequence(i int) []byte {
	return batchOf(7, 0, batch.Sequence(i), 1, []byte(fmt.Sprint("record ", i)))
}

// The next leader truncates a deposed leader's batches in flight. Their producer gets an unknown
// outcome, also with acks=1, and the retry is stored. A waiter never gets the result of another
// entry at the same index.
func TestTruncatedBatchFailsWithLeadershipLost(t *testing.T) {
	c := newCluster(t, 3, nil)
	old := c.leader()
	old.stored(sequence(0))
	old.Isolate(true)
	lost, again := old.submit(sequence(1), -1), old.submit(sequence(1), -1)
	other := batchOf(8, 0, 0, 3, []byte("of another producer"))
	one, oneAgain := old.submit(other, 1), old.submit(other, 1)
	c.Run()
	wantWaiting(t, lost, again, one, oneAgain)
	next := c.leader(old.ID)
	for i := range 3 { // at the same indexes
		next.stored(batchOf(-1, -1, -1, 1, []byte(fmt.Sprint("other ", i))))
	}
	wantWaiting(t, lost, again, one, oneAgain)
	old.Isolate(false)
	for _, p := range []*pending{lost, again, one, oneAgain} {
		c.expect(p, -1, raftgroup.ErrLeadershipLost)
	}
	if base := next.stored(sequence(1)); base != 4 {
		t.Fatalf("retry's offset = %d, want 4", base)
	}
	if a := next.produce(other); a.Err != nil || a.Base != 5 || a.Decision.Outcome == dedupe.Duplicate {
		t.Fatalf("retry of a truncated acks=1 batch = %+v, want a new append at offset 5", a)
	}
}

// A follower with the failed leader's uncommitted tail is elected. The tail commits, and retries of
// tail and committed batches get their original offsets.
func TestNewLeaderDeduplicatesUncommittedTail(t *testing.T) {
	c := newCluster(t, 4, nil)
	old := c.leader()
	a, b := c.others(old)
	old.stored(sequence(0))
	old.stored(sequence(1))
	c.Cut[[2]int{a.ID, old.ID}], c.Cut[[2]int{b.ID, old.ID}] = true, true // drop the acknowledgments
	c.Cut[[2]int{old.ID, b.ID}] = true
	var tail []*pending
	for i := 2; i < 5; i++ {
		tail = append(tail, old.submit(sequence(i), -1))
	}
	c.Run()
	old.Kill(true)
	for _, p := range tail {
		if p.ended() {
			t.Fatal("response without a majority")
		}
		p.dead = true
	}
	clear(c.Cut)
	next := c.leader(old.ID)
	if next != a {
		t.Fatalf("node %d leads without the tail of node %d", next.ID, a.ID)
	}
	for i := range 5 {
		if got := next.produce(sequence(i)); got.Err != nil || got.Base != batch.Offset(i) || got.Decision.Outcome != dedupe.Duplicate {
			t.Fatalf("retry of batch %d: %+v", i, got)
		}
	}
	next.stored(sequence(5))
}

// A leader is deposed with a replicated batch in flight, which the next term commits. The batch
// succeeds with its assigned offset. Then the old leader leads again.
func TestDeposedLeaderAcknowledgesCommittedBatch(t *testing.T) {
	c := newCluster(t, 5, nil)
	old := c.leader()
	a, b := c.others(old)
	old.stored(sequence(0))
	c.Cut[[2]int{a.ID, old.ID}], c.Cut[[2]int{b.ID, old.ID}] = true, true
	staged := old.submit(sequence(1), -1)
	c.Run()
	next := c.leader(old.ID)
	if staged.ended() {
		t.Fatalf("leader that receives nothing responded with %+v", staged.ack)
	}
	clear(c.Cut)
	c.Until("the response", staged.ended)
	if staged.ack.Err != nil || staged.ack.Base != 1 {
		t.Fatalf("deposed leader's response = %+v, want offset 1", staged.ack)
	}
	c.Advance(time.Second)
	next.p.TransferLeadership(old.ReplicaID())
	c.Until("the old leader to lead again", func() bool { return old.p.Status().Ready })
	if got := old.produce(sequence(1)); got.Err != nil || got.Base != 1 || got.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry: %+v", got)
	}
	if base := old.stored(sequence(2)); base != 2 {
		t.Fatalf("offset = %d, want 2", base)
	}
}

// With min.insync.replicas above the majority, the response waits for the slowest replica but the
// commit does not. A retry waits like its original, also on the next leader.
func TestAcksAllWaitsForMinISRAboveMajority(t *testing.T) {
	c := newCluster(t, 6, func(c *cluster) { c.minInSync = 3 })
	l := c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	a, slow := c.others(l)
	l.stored(sequence(0))
	slow.Frozen = true
	first, fast := l.submit(sequence(1), -1), l.submit(sequence(1), 1)
	c.Advance(300 * time.Millisecond)
	if st := l.p.Status(); st.HighWatermark != 2 || first.ended() || !fast.ended() || fast.ack.Base != 1 {
		t.Fatalf("high watermark %d, acks=all done = %v, acks=1 done = %v; want 2, false, true", st.HighWatermark, first.ended(), fast.ended())
	}
	retry := l.submit(sequence(1), -1)
	c.Advance(300 * time.Millisecond)
	if retry.ended() {
		t.Fatalf("retry of a waiting batch got %+v", retry.ack)
	}
	c.Advance(time.Second)
	l.p.TransferLeadership(a.ReplicaID())
	c.Until("the transferee to lead", func() bool { return a.p.Status().Ready })
	for _, p := range []*pending{first, retry} {
		if !p.ended() || !errors.Is(p.ack.Err, raftgroup.ErrLeadershipLost) {
			t.Fatalf("deposed leader: done = %v, response = %+v; want ErrLeadershipLost", p.ended(), p.ack)
		}
	}
	failOverWithUnackedBatches := a.submit(sequence(1), -1)
	c.Advance(300 * time.Millisecond)
	if failOverWithUnackedBatches.ended() {
		t.Fatalf("retry of a batch on only two replicas got %+v", failOverWithUnackedBatches.ack)
	}
	slow.Frozen = false
	c.Until("the response", failOverWithUnackedBatches.ended)
	if failOverWithUnackedBatches.ack.Err != nil || failOverWithUnackedBatches.ack.Base != 1 || failOverWithUnackedBatches.ack.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("%+v", failOverWithUnackedBatches.ack)
	}
}

// New settings take effect immediately, also for batches that are already waiting.
func TestConfigChangeAppliesToWaitingBatches(t *testing.T) {
	c := newCluster(t, 6, func(c *cluster) { c.minInSync = 3 })
	l := c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	_, slow := c.others(l)
	l.stored(sequence(0))
	slow.Frozen = true
	applyConfig := func(change func(*Settings)) {
		s := testSettings()
		s.LagMax = c.lagMax
		change(s)
		l.p.ApplyConfig(func() *Settings { return s })
	}
	first := l.submit(sequence(1), -1)
	c.Advance(300 * time.Millisecond)
	if first.ended() {
		t.Fatalf("response %+v with only two of three replicas", first.ack)
	}
	applyConfig(func(s *Settings) { s.MinInSync = 1 })
	c.Until("the response", first.ended)
	if first.ack.Err != nil || first.ack.Base != 1 {
		t.Fatalf("%+v", first.ack)
	}
	l.stored(sequence(2))
	applyConfig(func(s *Settings) { s.MinInSync, s.MaxMessageBytes = 3, 300 })
	second, large := l.submit(sequence(3), -1), l.submit(batchOf(8, 0, 0, 1, make([]byte, 300)), 1)
	c.Until("the rejection", large.ended)
	if !errors.Is(large.ack.Err, ErrTooLarge) || second.ended() {
		t.Fatalf("oversized batch = %+v, acks=all done with two of three replicas = %v; want ErrTooLarge, false", large.ack, second.ended())
	}
	slow.Frozen = false
	c.Until("the response from three replicas", second.ended)
	if second.ack.Err != nil || second.ack.Base != 3 {
		t.Fatalf("%+v", second.ack)
	}
	applyConfig(func(s *Settings) { s.SegmentBytes = 1 })
	before := len(l.Log.Segments().Segments())
	l.stored(sequence(4))
	l.stored(sequence(5))
	if now := len(l.Log.Segments().Segments()); now < before+2 {
		t.Errorf("%d segments, %d before", now, before)
	}
}

// An applied acks=1 batch releases its bytes even while it is queued after a batch that waits for
// the slowest replica, whether the leader's fsync comes before or after the followers'.
func TestAcks1AfterWaitingAcksAllReleasesMailbox(t *testing.T) {
	c := newCluster(t, 13, func(c *cluster) { c.minInSync = 3 })
	l := c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	a, slow := c.others(l)
	l.stored(sequence(0))
	slow.Frozen = true
	all := l.submit(sequence(1), -1)
	c.Advance(300 * time.Millisecond)
	held := func(batches int) {
		t.Helper()
		if got := l.p.loop.HeldBytes(); got != submissionBytes+batches*submissionBytes {
			t.Fatalf("%d bytes held for %d acknowledged batches, want only their overhead", got-submissionBytes, batches)
		}
	}
	a.Frozen = true
	one := l.submit(batchOf(8, 0, 0, 1, make([]byte, 1000)), 1)
	c.Advance(300 * time.Millisecond)
	if got := l.p.loop.HeldBytes(); one.ended() || got != one.size+2*submissionBytes {
		t.Fatalf("uncommitted batch: done = %v, %d bytes held; want it to wait with its full size held", one.ended(), got)
	}
	a.Frozen = false
	c.Advance(300 * time.Millisecond)
	if !one.ended() || one.ack.Err != nil {
		t.Fatalf("committed batch: done = %v, response %+v; want success", one.ended(), one.ack)
	}
	held(1)
	l.Frozen = true
	last := l.submit(batchOf(8, 0, 1, 1, make([]byte, 1000)), 1)
	c.Advance(300 * time.Millisecond)
	if last.ended() {
		t.Fatalf("response before the leader's fsync: %+v", last.ack)
	}
	l.Frozen = false
	c.Advance(300 * time.Millisecond)
	if !last.ended() || all.ended() || last.ack.Err != nil {
		t.Fatalf("acks=1 done = %v, acks=all done = %v, response %+v; want only acks=1 to succeed", last.ended(), all.ended(), last.ack)
	}
	held(2)
}

// A replica that lags for too long leaves the ISR. New acks=all batches are then rejected, but
// retries are not.
func TestShrunkISRRejectsNewBatches(t *testing.T) {
	c := newCluster(t, 7, func(c *cluster) { c.minInSync, c.lagMax = 3, 2*time.Second })
	l := c.leader()
	_, slow := c.others(l)
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(0))
	slow.Isolate(true)
	c.Advance(time.Second)
	if in := l.p.Status().InSync; len(in) != 3 {
		t.Fatalf("ISR after 1 s = %x, want three replicas", in)
	}
	c.Advance(2 * time.Second)
	if in := l.led[len(l.led)-1].InSync; len(in) != 2 {
		t.Fatalf("ISR reported to the node = %x, want two replicas", in)
	}
	if a := l.produce(sequence(1)); !errors.Is(a.Err, ErrNotEnoughReplicas) {
		t.Fatalf("unexpected response %+v", a)
	}
	if a := l.produce(sequence(0)); a.Err != nil || a.Base != 0 {
		t.Fatalf("retry = %+v, want offset 0", a)
	}
	one := l.submit(sequence(1), 1)
	c.Until("the response", one.ended)
	if one.ack.Err != nil || one.ack.Base != 1 {
		t.Fatalf("with acks=1: %+v", one.ack)
	}
	slow.Isolate(false)
	c.Until("a full ISR again", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(2))
}

// A replica that has fallen behind the start of the log gets a snapshot with the producer state. It
// can then lead and deduplicate retries.
func TestLaggingReplicaCatchesUpBySnapshot(t *testing.T) {
	setSegmentBytes(t, 4<<10)
	c := newCluster(t, 8, nil)
	l := c.leader()
	_, down := c.others(l)
	down.Isolate(true)
	for i := range 60 {
		l.stored(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 300)))
	}
	l.p.loop.Post(func(now time.Time) { l.p.sm.proposeLogStart(50, reasonDeleteRecords) })
	c.Advance(time.Second)
	if first := l.Log.Segments().FirstIndex(); first != 2 {
		t.Fatalf("log starts at index %d, want 2 while an active follower needs it", first)
	}
	c.Skip(replicatest.CatchUpTimeout)
	maintain(l.p, raftgroup.TaskRetention)
	c.Run()
	if first := l.Log.Segments().FirstIndex(); first < 40 {
		t.Fatalf("log starts at index %d, want at least 40", first)
	}
	down.Isolate(false)
	c.Until("the replica to catch up", func() bool { return down.p.Status().HighWatermark == 60 })
	if st := down.p.Status(); st.LogStart != 50 && st.LogStart != l.p.Status().LogStart {
		t.Fatalf("log start %d", st.LogStart)
	}
	c.Advance(time.Second)
	c.leader().p.TransferLeadership(down.ReplicaID())
	c.Until("the replica to lead", func() bool { return down.p.Status().Ready })
	for i := 55; i < 60; i++ {
		if a := down.produce(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 300))); a.Err != nil || a.Base != batch.Offset(i) {
			t.Fatalf("retry of batch %d: %+v", i, a)
		}
	}
	down.stored(batchOf(7, 0, 60, 1, make([]byte, 300)))
	down.Kill(true) // the cleanup restarts it
}

// A partitioned leader does not know what the new leader stores, so it never rejects a batch as out
// of order.
func TestPartitionedLeaderReturnsNoFatalError(t *testing.T) {
	c := newCluster(t, 9, nil)
	old := c.leader()
	old.stored(sequence(0))
	if a := old.produce(sequence(5)); !errors.Is(a.Err, ErrRejected) || a.Decision.Reason != dedupe.SequenceGap {
		t.Fatalf("gap = %+v, want ErrRejected", a)
	}
	old.Isolate(true)
	gap := old.submit(sequence(2), -1)
	large := old.submit(batchOf(7, 0, 1, 1, make([]byte, testMaxMessageBytes)), -1)
	c.Run()
	if gap.ended() || large.ended() {
		t.Fatalf("partitioned leader responded with %+v, %+v", gap.ack, large.ack)
	}
	next := c.leader(old.ID)
	next.stored(sequence(1))
	next.stored(sequence(2))
	c.Until("the responses", func() bool { return gap.ended() && large.ended() })
	if !errors.Is(gap.ack.Err, raftgroup.ErrNotLeader) || !errors.Is(large.ack.Err, raftgroup.ErrNotLeader) {
		t.Fatalf("deposed leader's responses = %+v, %+v; want ErrNotLeader", gap.ack, large.ack)
	}
}

// During repeated leadership transfers under load, producers get only success or ErrNotLeader.
func TestTransfersUnderLoadReturnOnlyRetriableErrors(t *testing.T) {
	c := newCluster(t, 10, nil)
	c.leader()
	moves := 0
	for i := 0; i < 200; {
		l := c.leader()
		if i == 10*moves+5 {
			a, _ := c.others(l)
			c.Advance(100 * time.Millisecond)
			l.p.TransferLeadership(a.ReplicaID())
			moves++
		}
		got := l.produce(sequence(i))
		switch {
		case got.Err == nil && got.Base == batch.Offset(i):
			i++
		case !errors.Is(got.Err, raftgroup.ErrNotLeader):
			t.Fatalf("batch %d: %+v", i, got)
		}
	}
	term := c.leader().p.Status().Term
	if moves < 10 || int(term) < moves/2 {
		t.Fatalf("only %d transfers, term %d", moves, term)
	}
}

// A transfer to an unreachable replica fails. Submissions wait for 500 ms and get ErrNotLeader;
// later ones are stored.
func TestFailedTransferHoldsSubmissionsBriefly(t *testing.T) {
	c := newCluster(t, 11, nil)
	l := c.leader()
	a, b := c.others(l)
	l.stored(sequence(0))
	c.Cut[[2]int{l.ID, a.ID}] = true
	l.p.TransferLeadership(a.ReplicaID())
	c.Run()
	held := l.submit(sequence(1), -1)
	c.Advance(300 * time.Millisecond)
	if held.ended() {
		t.Fatalf("response %+v during the leadership transfer", held.ack)
	}
	c.Advance(400 * time.Millisecond)
	if !held.ended() || !errors.Is(held.ack.Err, raftgroup.ErrNotLeader) {
		t.Fatalf("done = %v, response = %+v", held.ended(), held.ack)
	}
	clear(c.Cut)
	c.Advance(2 * time.Second)
	_ = b
	c.leader().stored(sequence(1))
}

func TestReadIndexSucceedsOnlyOnCurrentLeader(t *testing.T) {
	c := newCluster(t, 12, nil)
	l := c.leader()
	ask := func(n *clusterNode) (result func() error) {
		var got error
		ended := false
		n.p.loop.Post(func(time.Time) { n.p.sm.raft.ReadIndex(nil, func(err error) { got, ended = err, true }) })
		return func() error {
			c.Until("the response", func() bool { return ended })
			return got
		}
	}
	if err := ask(l)(); err != nil {
		t.Fatal(err)
	}
	a, _ := c.others(l)
	if err := ask(a)(); !errors.Is(err, raftgroup.ErrNotLeader) {
		t.Fatalf("ReadIndex on a follower = %v, want ErrNotLeader", err)
	}
	l.Isolate(true)
	first, second := ask(l), ask(l)
	next := c.leader(l.ID)
	next.stored(sequence(0))
	if err := errors.Join(first(), second()); !errors.Is(err, raftgroup.ErrNotLeader) {
		t.Fatalf("ReadIndex on a deposed leader = %v, want ErrNotLeader", err)
	}
	if err := ask(next)(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := next.p.ReadIndex(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("ReadIndex with a canceled context = %v, want context.Canceled", err)
	}
}

// A leader whose process is older than its predecessor's does not expire a producer that has just
// written. Earlier idle time does not count against it.
func TestLeaderWithOlderProcessDoesNotExpireEarly(t *testing.T) {
	c := newCluster(t, 13, nil)
	l := c.leader()
	l.stored(sequence(0))
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	c.Clock.Advance(2 * testSettings().ProducerExpiration)
	young, old := c.others(l)
	young.Kill(true)
	young.Start()
	leads := func(n *clusterNode) func() bool {
		return func() bool {
			c.leader().p.TransferLeadership(n.ReplicaID())
			c.Run()
			return n.p.Status().Ready
		}
	}
	c.Until("the restarted node to lead", leads(young))
	base := young.stored(sequence(1))
	c.Until("the long-running node to lead", leads(old))
	old.p.ScheduleMaintenance(raftgroup.TaskExpireProducers)
	c.Run()
	if a := old.produce(sequence(1)); a.Err != nil || a.Base != base {
		t.Errorf("batch stored at %d, but its immediate retry got %+v", base, a)
	}
}

func TestBatchWithAnEndIsNotStoredAfterARejectedOne(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	submit := func(end batch.Offset) *pending {
		b, p := batchOf(-1, -1, -1, 2, nil), newPending()
		must(t, l.p.Submit(&Submission{Batch: b, Header: batch.SetMaxTimestamp(b, 0), Acks: -1, End: end, Done: p}))
		return p
	}
	l.full.Store(true)
	c.expect(submit(2), -1, ErrDiskFull)
	l.full.Store(false)
	c.expect(submit(4), -1, errOtherEnd)
	first, second := submit(2), submit(4)
	c.expect(first, 0, nil)
	c.expect(second, 2, nil)
}
