package partition

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// openWithExpired opens a partition in which every producer below ID block 100 may have expired.
func openWithExpired(t *testing.T, change func(*Settings)) *stack {
	t.Helper()
	s := openFilesWith(t, memfs.New(), 1, snapshot.Snapshot{Body: dedupe.New(dedupe.RulesVersion, 100).AppendTo(nil)})
	change(s.settings)
	return s.opened()
}

// awaitsFirstBatch reports whether the batch after s would be rejected as its producer's first.
func awaitsFirstBatch(c *stateMachine, s batch.Identity) bool {
	d := dedupe.Decision{Outcome: dedupe.Append, Reason: dedupe.UnknownProducerMaybeExpired}
	s.First = batch.AddSequence(s.Last, 1)
	c.sequenceGaps.Check(&d, s, time.Time{}, time.Time{})
	return d.Outcome != dedupe.Append
}

// checkFirstBatchRetry has a producer's first batch rejected for a reason that is gone when the
// second arrives. The second must wait for the first, which could otherwise never be stored.
func checkFirstBatchRetry(t *testing.T, s *stack, first, again, second []byte, reason error, pass func()) {
	t.Helper()
	defer s.close()
	if a := s.produce(first); !errors.Is(a.Err, reason) {
		t.Fatalf("first batch: unexpected response %+v", a)
	}
	pass()
	if reason == ErrDiskFull { // a recent retriable error
		if a := s.produce(second); a.Err != errGapAfterRejection {
			t.Fatalf("second batch right after the rejection = %+v, want errGapAfterRejection", a)
		}
		s.clock.Advance(reorder.RetryTimeout)
	}
	h, _ := batch.ParseHeader(first)
	if a := s.produce(second); !errors.Is(a.Err, ErrRejected) || a.Decision.Outcome != dedupe.OutOfOrder ||
		a.Decision.Reason != dedupe.SequenceGap || a.Decision.Expected != h.BaseSequence {
		t.Fatalf("second batch = %+v, want a gap", a)
	}
	s.accepted(again)
	if awaitsFirstBatch(s.partition.sm, h.Identity()) {
		t.Error("first batch is still pending after it was stored")
	}
	s.accepted(second)
}

func TestFirstBatchRejectedOnFullDiskKeepsItsPlace(t *testing.T) {
	for _, first := range []batch.Sequence{0, 5, math.MaxInt32} {
		s := openWithExpired(t, func(*Settings) {})
		s.host.full.Store(true)
		b := next(7, first)
		checkFirstBatchRetry(t, s, b, b, next(7, batch.AddSequence(first, 1)), ErrDiskFull, func() { s.host.full.Store(false) })
	}
}

func TestFirstBatchRejectedAtProducerLimitKeepsItsPlace(t *testing.T) {
	s := openWithExpired(t, func(c *Settings) { c.ProducersMax, c.ProducerEvictionMinAge = 1, time.Minute })
	s.accepted(next(8, 0))
	checkFirstBatchRetry(t, s, next(7, 5), next(7, 5), next(7, 6), ErrTooManyProducers, func() { s.clock.Advance(2 * time.Minute) })
}

func TestOversizedFirstBatchKeepsItsPlace(t *testing.T) {
	s := openWithExpired(t, func(c *Settings) { c.MaxMessageBytes = 200 })
	large, half := batchOf(7, 0, 5, 2, make([]byte, 300)), batchOf(7, 0, 5, 2, make([]byte, 50))
	checkFirstBatchRetry(t, s, large, half, next(7, 7), ErrTooLarge, func() {})
}

// unelectedCore returns a second Core on the partition's log, which is not ready.
func (s *stack) unelectedCore() *raftgroup.Core {
	core, err := raftgroup.NewCore(testReplica, s.config(), s.partition.sm)
	must(s.t, err)
	return core
}

// A partition that is not ready cannot tell which batches are first batches.
func TestFirstBatchRejectedBeforeReadyKeepsItsPlace(t *testing.T) {
	s := openWithExpired(t, func(*Settings) {})
	b := next(7, 5)
	s.do(func(now time.Time) {
		c := s.partition.sm
		leader := c.raft
		c.raft = s.unelectedCore()
		h, _ := batch.ParseHeader(b)
		c.produce(now, []*Submission{{Batch: b, Header: h, Done: ignored{}}})
		c.responses, c.freed = c.responses[:0], 0 // its bytes are not held in the mailbox
		c.raft = leader
	})
	if a := s.produce(next(7, 6)); a.Err != errGapAfterRejection {
		t.Fatalf("second batch right after the rejection = %+v, want errGapAfterRejection", a)
	}
	s.clock.Advance(reorder.RetryTimeout)
	if a := s.produce(next(7, 6)); a.Decision.Reason != dedupe.SequenceGap || a.Decision.Expected != 5 {
		t.Fatalf("second batch = %+v, want a gap", a)
	}
	s.accepted(b)
	s.close()
}

// A batch that a follower rejected but has applied is not a pending first batch. Otherwise, once
// the producer expired, its next batch would look like a gap.
func TestStoredBatchIsNotAPendingFirstBatch(t *testing.T) {
	s := openWithExpired(t, func(*Settings) {})
	defer s.close()
	b := next(7, 5)
	h, _ := batch.ParseHeader(b)
	s.accepted(bytes.Clone(b))
	s.do(func(now time.Time) {
		c := s.partition.sm
		leader := c.raft
		c.raft = s.unelectedCore()
		c.produce(now, []*Submission{{Batch: b, Header: h, Done: ignored{}}})
		c.responses, c.freed = c.responses[:0], 0
		c.raft = leader
		if awaitsFirstBatch(c, h.Identity()) {
			t.Error("stored batch is tracked as a pending first batch")
		}
		c.sequenceGaps.HoldFirst(h.Identity(), now)
	})
	s.accepted(next(7, 6)) // applied
	if awaitsFirstBatch(s.partition.sm, h.Identity()) {
		t.Error("first batch is still pending after a later batch was applied")
	}
}

// ignored is a Completion that discards the response.
type ignored struct{}

func (ignored) ReleaseBuffer() {}
func (ignored) Done(Ack)       {}

// Producers that resume at a nonzero sequence are logged at most once a minute, and counted once
// each.
func TestResumedProducersAreLoggedOncePerMinute(t *testing.T) {
	var log bytes.Buffer
	s := openWithExpired(t, func(*Settings) {})
	defer s.close()
	s.do(func(time.Time) { s.partition.logger = slog.New(slog.NewTextHandler(&log, nil)) })
	wrote := func(want ...int) {
		t.Helper()
		s.do(func(time.Time) {
			if got := strings.Count(log.String(), "\n"); got != len(want) {
				t.Errorf("unexpected number of log lines (%d): %s", got, log.String())
			}
			for _, n := range want {
				if !strings.Contains(log.String(), fmt.Sprintf("producers=%d\n", n)) {
					t.Errorf("no log line with producers=%d: %s", n, log.String())
				}
			}
		})
	}
	s.accepted(next(1, 0))
	wrote()
	s.accepted(next(2, 5))
	wrote(1)
	s.accepted(next(3, 5))
	s.accepted(next(4, 5))
	s.clock.Advance(reportInterval - 1)
	s.accepted(next(5, 5))
	wrote(1)
	s.clock.Advance(1)
	s.accepted(next(2, 6))
	wrote(1, 3)
}

// An offline partition never tells a retry that its batch is not stored: an applied batch is
// stored, and one in flight may be.
func TestOfflinePartitionNeverDeniesAcceptedBatch(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	applied, under, never := next(7, 0), next(7, 1), next(7, 2)
	base := s.accepted(applied)
	broken := errors.New("input/output error")
	s.do(func(now time.Time) {
		c := s.partition.sm
		b := append([]byte(nil), under...)
		h, _ := batch.ParseHeader(b)
		c.produce(now, []*Submission{{Batch: b, Header: h, Done: ignored{}}})
		s.partition.loop.FailCorrupt(broken)
		c.responses, c.freed = c.responses[:0], 0 // its bytes are not held in the mailbox
	})
	if a := s.produce(applied); a.Err != nil || a.Base != base || a.Decision.Outcome != dedupe.Duplicate {
		t.Errorf("applied batch = %+v, want a duplicate", a)
	}
	if a := s.produce(under); !errors.Is(a.Err, raftgroup.ErrStopped) || !errors.Is(a.Err, broken) || a.Base != -1 {
		t.Errorf("batch in flight = %+v, want ErrStopped with the cause", a)
	}
	if a := s.produce(never); !errors.Is(a.Err, raftgroup.ErrOffline) || !errors.Is(a.Err, broken) {
		t.Errorf("new batch = %+v, want ErrOffline with the cause", a)
	}
	_ = s.partition.Close()
	s.flushers.Close()
}

// An offline partition cannot evict producers, so it reports no idle time.
func TestOfflinePartitionReportsNoIdleProducer(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	s.accepted(next(7, 0))
	s.clock.Advance(time.Hour)
	s.maintain(raftgroup.TaskExpireProducers)
	if idle := s.partition.Status().OldestIdle; idle < 30*time.Minute {
		t.Fatalf("OldestIdle = %v, want at least 30m", idle)
	}
	s.do(func(time.Time) { s.partition.loop.FailCorrupt(errors.New("input/output error")) })
	if st := s.partition.Status(); st.Offline == nil || st.OldestIdle != 0 || st.Producers != 1 {
		t.Errorf("unexpected status %+v", st)
	}
	_ = s.partition.Close()
	s.flushers.Close()
}

// A follower rejects a late copy of a stored batch, from inside or before the window. After it
// becomes leader and the producer expires, the next batch must not wait for that copy.
func TestLateRetryOnFollowerDoesNotBlockExpiredProducer(t *testing.T) {
	const batches = 7
	for i := 0; i < 2*batches; i += testsize.Pick(2*batches-1, 1) {
		late, applied := batch.Sequence(i/2), i%2 == 0 // the expire entry is applied or in flight
		c := newCluster(t, 1, nil)
		first := c.leader()
		for i := range batch.Sequence(batches) {
			first.stored(batchOf(7, 0, i, 1, []byte("x")))
		}
		a, b := c.others(first)
		for _, n := range []*clusterNode{a, b} {
			n.p.sm.settings.ProducerExpiration = time.Second
			n.produce(batchOf(7, 0, late, 1, []byte("x")))
		}
		first.Kill(true)
		next := c.leader(first.ID)
		c.Advance(2 * maxClockInterval)
		next.p.ScheduleMaintenance(raftgroup.TaskExpireProducers)
		if applied {
			c.Run()
		}
		put := next.submit(batchOf(7, 0, batches, 1, []byte("x")), -1)
		if ack := next.produce(batchOf(7, 0, batches, 1, []byte("x"))); ack.Decision.Reason != dedupe.UnknownProducerMaybeExpired || ack.Err != nil {
			t.Errorf("after a late copy of batch %d: %+v", late, ack)
		}
		wantGapAfterFailover(t, put.ack)
	}
}
