package reorder

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// RetryTimeout is how long a sequence gap is temporary after its producer's latest retriable
	// error.
	RetryTimeout = 20 * time.Second
	// GracePeriod is how long any other gap is temporary after a failover. It exceeds the time that
	// a thread of a busy client waits for a CPU.
	GracePeriod = time.Second
	// failoverWindow is how long a producer may keep waiting for a deposed leader. By default it
	// trusts its metadata for 5 minutes (metadata.max.age.ms) and waits another minute for the
	// response.
	failoverWindow = 6 * time.Minute
	// gapTTL is how long an entry outlasts its deadline, to keep the place of a first batch.
	// Clients retry for 2 minutes by default (delivery.timeout.ms).
	gapTTL = 5 * time.Minute
	// maxGaps limits the entries, about 100 bytes each. At the limit, the half with the earliest
	// deadlines is dropped.
	maxGaps = 8192
)

// Cause is why a batch must get a retriable error.
type Cause uint8

// The causes.
const (
	None           Cause = iota // the decision stands
	AfterRejection              // an earlier batch just got a retriable error
	AfterFailover               // an earlier batch may have gone to an earlier leader
)

// Gaps tracks the sequence gaps whose batches the producers are expected to send again.
type Gaps struct {
	entries    map[producerEpoch]*gap
	graceUntil time.Time // end of the latest failoverWindow
}

type producerEpoch struct {
	id    batch.ProducerID
	epoch batch.Epoch
}

// gap spans the missing sequences of one producer epoch.
type gap struct {
	first, last batch.Sequence
	graced      bool      // this leader has granted the grace period for first
	deadline    time.Time // until then, batches after first get retriable errors
}

// ExpectRetry records that s, which is not applied, got a retriable error.
func (g *Gaps) ExpectRetry(s batch.Identity, now time.Time) {
	if s.ID >= 0 {
		g.add(s, now, RetryTimeout)
	}
}

// HoldFirst keeps the place of an unknown producer's batch that got a fatal error, because the
// producer may split or correct it. Later batches get the sequence error without delay.
func (g *Gaps) HoldFirst(s batch.Identity, now time.Time) { g.add(s, now, 0) }

// BeginFailover starts the time in which batches sent to an earlier leader may still be retried.
//
// librdkafka has sent A and B to a failed leader and holds C back until both have failed. The old
// leader's thread requeues A and counts B as finished. The new leader's thread sees nothing in
// flight and sends A and C before B is requeued. The new leader has never seen B, and A being in
// order says nothing about C. Every gap therefore gets a grace period.
func (g *Gaps) BeginFailover(now time.Time) {
	g.graceUntil = now.Add(failoverWindow)
	for _, e := range g.entries {
		e.graced = false
	}
}

// Check reports whether s must get a retriable error in place of its decision d. That error renews
// no deadline, so a producer that really lost a batch gets the sequence error in the end.
//
// Check also changes d to a gap if s would start its producer ahead of a missing batch, which could
// then never be stored.
//
// The batch may have waited since it arrived. Its arrival must meet the deadlines, and a new one
// runs from now, when the producer gets the error.
func (g *Gaps) Check(d *dedupe.Decision, s batch.Identity, arrived, now time.Time) Cause {
	// Only a batch that follows a gap, or would start its producer, can have overtaken another.
	if !d.AddsProducer() && (d.Outcome != dedupe.OutOfOrder || d.Reason == dedupe.Stale) {
		return None
	}

	// This replica may know of an earlier batch that is missing.
	e := g.find(s, now)
	if e != nil && e.first.Precedes(s.First) {
		if d.AddsProducer() {
			d.Outcome, d.Reason = dedupe.OutOfOrder, dedupe.SequenceGap
			d.Expected = e.first
		}
		if arrived.Before(e.deadline) && !e.last.Precedes(d.Expected) {
			e.last = later(e.last, s.Last) // s is missing too
			if e.graced {
				return AfterFailover
			}
			return AfterRejection
		}
	}

	// After a failover, the missing batch may also be one that only an earlier leader has seen.
	if !arrived.Before(g.graceUntil) {
		return None
	}
	graced := e != nil && e.graced
	switch {
	case d.Reason == dedupe.UnknownProducerMaybeExpired && !graced:
		// Only once: the batch is probably in order, and some clients try at most four times.
		g.add(s, now, RetryTimeout).graced = true
	case d.Reason != dedupe.SequenceGap && d.Reason != dedupe.UnknownProducerNotFromZero:
		return None
	case graced && e.first == d.Expected: // this gap has had its grace period
		return None
	default:
		e = g.add(s, now, 0)
		e.first = d.Expected
		e.deadline = now.Add(GracePeriod)
		e.graced = true
	}
	return AfterFailover
}

// Applied records that the sequences up to the end of s are stored, by whichever leader.
func (g *Gaps) Applied(s batch.Identity) {
	key := producerEpoch{id: s.ID, epoch: s.Epoch}
	switch e := g.entries[key]; {
	case e == nil:
	case !s.Last.Precedes(e.last):
		delete(g.entries, key)
	case !s.Last.Precedes(e.first):
		e.first = batch.AddSequence(s.Last, 1)
		e.graced = false
	}
}

// add widens the producer's entry to include s and to last for at least wait.
func (g *Gaps) add(s batch.Identity, now time.Time, wait time.Duration) *gap {
	e := g.find(s, now)
	if e == nil {
		g.makeRoom()
		e = &gap{first: s.First, last: s.Last}
		g.entries[producerEpoch{id: s.ID, epoch: s.Epoch}] = e
	}

	if s.First.Precedes(e.first) {
		e.first = s.First
	}
	e.last = later(e.last, s.Last)
	if deadline := now.Add(wait); deadline.After(e.deadline) {
		e.deadline = deadline
	}
	return e
}

// find returns the producer's entry, or nil if it has none or the entry has expired.
func (g *Gaps) find(s batch.Identity, now time.Time) *gap {
	if e := g.entries[producerEpoch{id: s.ID, epoch: s.Epoch}]; e != nil && now.Sub(e.deadline) < gapTTL {
		return e
	}
	return nil
}

func (g *Gaps) makeRoom() {
	if g.entries == nil {
		g.entries = make(map[producerEpoch]*gap)
	}

	if len(g.entries) >= maxGaps {
		byDeadline := func(a, b producerEpoch) int {
			return cmp.Or(
				g.entries[a].deadline.Compare(g.entries[b].deadline),
				cmp.Compare(a.id, b.id),
				cmp.Compare(a.epoch, b.epoch),
			)
		}
		for _, key := range slices.SortedFunc(maps.Keys(g.entries), byDeadline)[:maxGaps/2] {
			delete(g.entries, key)
		}
	}
}

func later(a, b batch.Sequence) batch.Sequence {
	if a.Precedes(b) {
		return b
	}
	return a
}
