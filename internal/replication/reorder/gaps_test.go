package reorder

import (
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// leader decides on the one-record batches of producer 7, which may have expired. Batch n has the
// sequence origin+n.
type leader struct {
	Gaps
	t      *testing.T
	table  *dedupe.Table
	origin batch.Sequence
	offset batch.Offset
	now    time.Time
}

// atEachOrigin runs test so that the sequence wraps after each of its first batches, or not at all.
func atEachOrigin(t *testing.T, test func(*leader)) {
	t.Helper()
	for _, origin := range []batch.Sequence{1, math.MaxInt32 - 3, math.MaxInt32 - 2, math.MaxInt32 - 1, math.MaxInt32} {
		test(&leader{t: t, table: dedupe.New(dedupe.RulesVersion, 100), origin: origin, now: time.Unix(1e9, 0)})
	}
}

func (l *leader) batch(n int32) batch.Identity {
	sequence := batch.AddSequence(l.origin, n)
	return batch.Identity{ID: 7, First: sequence, Last: sequence}
}

func (l *leader) wait(d time.Duration) { l.now = l.now.Add(d) }

func (l *leader) rejectRetriable(n int32) { l.ExpectRetry(l.batch(n), l.now) }

func (l *leader) want(n int32, cause Cause, outcome dedupe.Outcome) {
	l.t.Helper()
	d := l.table.Decide(l.batch(n))
	if got := l.Check(&d, l.batch(n), l.now, l.now); got != cause || cause == None && d.Outcome != outcome {
		l.t.Fatalf("batch %d from %d: cause %d, %v; want cause %d, %v", n, l.origin, got, d.Outcome, cause, outcome)
	}
}

func (l *leader) wantDelayed(n int32, cause Cause) { l.t.Helper(); l.want(n, cause, 0) }
func (l *leader) wantFatal(n int32)                { l.t.Helper(); l.want(n, None, dedupe.OutOfOrder) }

func (l *leader) wantStored(n int32) {
	l.t.Helper()
	l.want(n, None, dedupe.Append)
	l.table.Record(l.batch(n), l.offset, 0)
	l.Applied(l.batch(n))
	l.offset++
}

func TestGapIsTemporaryUntilRejectedBatchesAreStored(t *testing.T) {
	atEachOrigin(t, func(l *leader) {
		l.wantStored(0)
		l.wantFatal(2)
		l.rejectRetriable(2)
		l.wantFatal(2)       // batch 1 was not rejected
		l.rejectRetriable(1) // arrives late
		l.wantDelayed(2, AfterRejection)
		l.wantDelayed(3, AfterRejection)
		l.wantStored(1)
		l.wantStored(2)
		l.wantDelayed(4, AfterRejection) // batch 3 got a retriable error too
		l.wantStored(3)
		l.wantStored(4)
		l.wantFatal(6)
		if l.ExpectRetry(batch.Identity{ID: -1}, l.now); len(l.entries) != 0 {
			t.Fatalf("%d entries, want none", len(l.entries))
		}
	})
}

func TestOnlyRejectionsRenewTheDeadline(t *testing.T) {
	atEachOrigin(t, func(l *leader) {
		l.wantStored(0)
		l.rejectRetriable(1)
		l.wait(RetryTimeout - 1)
		l.rejectRetriable(1)
		l.wait(RetryTimeout - 1)
		l.wantDelayed(2, AfterRejection)
		l.wait(1)
		l.wantFatal(2)
	})
}

func TestFirstBatchKeepsItsPlaceUntilItsEntryExpires(t *testing.T) {
	atEachOrigin(t, func(l *leader) {
		l.HoldFirst(l.batch(1), l.now)
		l.HoldFirst(l.batch(2), l.now)
		l.wantFatal(2)
		l.want(1, None, dedupe.Append)
		l.want(0, None, dedupe.Append)
		for _, other := range []batch.Identity{{ID: 7, Epoch: 1}, {ID: 8}} {
			other.First, other.Last = l.batch(2).First, l.batch(2).Last
			d := l.table.Decide(other)
			if l.Check(&d, other, l.now, l.now) != None || d.Outcome != dedupe.Append {
				t.Fatalf("%+v: %v, want Append", other, d.Outcome)
			}
		}
		l.Applied(l.batch(0)) // stored by another leader
		l.wait(gapTTL - 1)
		l.wantFatal(2)
		l.wait(1)
		l.wantStored(2)
	})
}

// The producer expires after the first of its rejected batches is stored. The second keeps its
// place.
func TestFirstMissingSequenceAdvances(t *testing.T) {
	atEachOrigin(t, func(l *leader) {
		l.rejectRetriable(0)
		l.rejectRetriable(1)
		l.Applied(l.batch(0))
		l.wantDelayed(2, AfterRejection)
		l.wantStored(1)
	})
}

func TestEachGapGetsOneGracePeriodPerFailover(t *testing.T) {
	atEachOrigin(t, func(l *leader) {
		l.wantStored(0)
		l.rejectRetriable(1) // long before the failover
		l.wait(time.Minute)
		for range 2 {
			l.BeginFailover(l.now)
			l.wantDelayed(3, AfterFailover)
			l.wait(GracePeriod - 1)
			l.wantDelayed(3, AfterFailover)
			l.wait(1)
			l.wantFatal(3)
			l.wantFatal(4)
		}
		l.wantStored(1)
		l.wait(failoverWindow - GracePeriod - 1)
		l.wantDelayed(3, AfterFailover)
		l.wantStored(2)
		l.wantStored(3)
		l.wait(1)
		l.wantFatal(5)
	})
}

// A batch after a real gap reaches the next leader before it serves. That rejection does not
// lengthen the grace period.
func TestRejectionOfLaterBatchDoesNotLengthenGrace(t *testing.T) {
	atEachOrigin(t, func(l *leader) {
		l.wantStored(0)
		l.rejectRetriable(2)
		l.BeginFailover(l.now)
		l.wantDelayed(2, AfterFailover)
		l.wait(GracePeriod)
		l.wantFatal(2)
	})
}

func TestPossiblyExpiredProducerIsDelayedOnce(t *testing.T) {
	l := &leader{t: t, table: dedupe.New(dedupe.RulesVersion, 100), origin: 50, now: time.Unix(1e9, 0)}
	l.BeginFailover(l.now)
	l.wantDelayed(1, AfterFailover)
	l.wait(RetryTimeout - 1)
	l.wantDelayed(2, AfterFailover)
	l.want(1, None, dedupe.Append)
	l.rejectRetriable(0)
	l.wantStored(0)
}

// A flood of producers stays within the limit and displaces only the oldest entries.
func TestGapsAreLimited(t *testing.T) {
	var g Gaps
	now := time.Unix(1e9, 0)
	for id := range batch.ProducerID(2*maxGaps + 1) {
		now = now.Add(time.Microsecond)
		if g.ExpectRetry(batch.Identity{ID: id}, now); len(g.entries) > maxGaps {
			t.Fatalf("%d entries, want at most %d", len(g.entries), maxGaps)
		}
		oldest := batch.Identity{ID: max(id-maxGaps/2, 0), First: 1, Last: 1}
		d := dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.SequenceGap}
		if g.Check(&d, oldest, now, now) != AfterRejection {
			t.Fatalf("producer %d displaced producer %d", id, oldest.ID)
		}
	}
}
