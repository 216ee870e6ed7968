package reorder

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// maxRejections limits the producer epochs recorded per RejectionTTL. Gaps of any others get
	// the plain decision.
	maxRejections = 4096
	// RejectionTTL is the minimum lifetime of an entry after the latest rejection; the maximum is
	// twice that. Within it, the client's other batches in flight arrive and it retries from the
	// first.
	RejectionTTL = 10 * time.Second
)

// RetriableRejections tracks the batches that recently got a retriable error and will be retried.
//
// A producer sends A and B together. A arrives just before this replica becomes leader and is
// rejected. B arrives just after and has a gap. Some clients give up on that error although they
// only need to resend both in order. While an entry lasts, later batches therefore get a retriable
// error too.
//
// Those rejections do not extend the entry's lifetime, so a producer that really lost a batch gets
// the error when the entry expires.
type RetriableRejections struct {
	// current holds the entries since rotatedAt, previous those of the RejectionTTL before. A
	// renewed entry is in both.
	current, previous map[producerEpoch]*sequenceRange
	rotatedAt         time.Time
}

// sequenceRange spans the rejected batches of one producer epoch.
type sequenceRange struct{ lowest, highest batch.Sequence }

// Add records a batch that got a retriable error.
func (o *RetriableRejections) Add(s batch.Identity, now time.Time) {
	if s.ID < 0 {
		return
	}
	o.rotate(now)
	key := producerEpoch{s.ID, s.Epoch}
	entry := o.find(key)
	if entry == nil {
		entry = &sequenceRange{lowest: s.First, highest: s.Last}
	}
	if precedes(s.First, entry.lowest) {
		entry.lowest = s.First
	}
	entry.extend(s)
	if _, isCurrent := o.current[key]; isCurrent || len(o.current) < maxRejections {
		o.current[key] = entry
	}
}

// ExplainGap reports whether s is out of order only because of recorded batches, including the
// expected one. If so it records s as well, and the caller must return a retriable error.
func (o *RetriableRejections) ExplainGap(d dedupe.Decision, s batch.Identity, now time.Time) bool {
	if d.Outcome != dedupe.OutOfOrder || d.Reason == dedupe.Stale {
		return false
	}
	o.rotate(now)
	entry := o.find(producerEpoch{s.ID, s.Epoch})
	if entry == nil || !precedes(entry.lowest, s.First) || precedes(entry.highest, d.Expected) {
		return false
	}
	entry.extend(s) // once the earlier batches are stored, later ones wait for s
	return true
}

// Proposed drops an entry when the last of its batches is being appended.
func (o *RetriableRejections) Proposed(s batch.Identity) {
	if len(o.current)+len(o.previous) == 0 {
		return
	}
	key := producerEpoch{s.ID, s.Epoch}
	if entry := o.find(key); entry != nil && !precedes(s.Last, entry.highest) {
		delete(o.current, key)
		delete(o.previous, key)
	}
}

func (o *RetriableRejections) find(key producerEpoch) *sequenceRange {
	if entry := o.current[key]; entry != nil {
		return entry
	}
	return o.previous[key]
}

// rotate drops expired entries.
func (o *RetriableRejections) rotate(now time.Time) {
	age := now.Sub(o.rotatedAt)
	if age < RejectionTTL {
		return
	}
	o.previous = o.current
	if age >= 2*RejectionTTL {
		o.previous = nil
	}
	o.current, o.rotatedAt = make(map[producerEpoch]*sequenceRange), now
}

func (r *sequenceRange) extend(s batch.Identity) {
	if precedes(r.highest, s.Last) {
		r.highest = s.Last
	}
}
