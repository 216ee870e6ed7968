package sharequeue

import (
	"cmp"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// offsetSet has available records, with the number of their deliveries so far.
type offsetSet = sharestate.Spans[share.DeliveryCount]

// pool indexes the open records that the state lists and no session has locked. Each is in one of its
// parts, so that no turn has to search among the delayed ones.
type pool struct {
	// fresh records have never been sent. The next delivery of those in last is their last attempt.
	fresh, returned, last offsetSet
	delays                delays
}

// fillPool builds the pool from the state. That is needed for a new state, and whenever the settings
// change which records are delayed or have their last attempt.
func (q *queue) fillPool(now time.Time) {
	q.pool = pool{delays: delays{origin: now}}
	if q.group == nil {
		return
	}

	var unlocked []sharestate.Change
	for span := range q.group.Unfinished(sharestate.AllOffsets) {
		if span.Value.Status == sharestate.Open {
			unlocked = q.appendUnlocked(unlocked, span)
		}
	}

	for _, span := range unlocked {
		switch {
		case span.Value.Count == 0:
			q.makeAvailable(span.Range, 0)
		case span.Value.Returned == 0: // its lock has ended with an earlier leader
			q.startDelay(now, span)
		default:
			q.resumeDelay(now, span)
		}
	}
}

// appendUnlocked appends the parts of a span that have no lock.
func (q *queue) appendUnlocked(all []sharestate.Change, span sharestate.Change) []sharestate.Change {
	for locked := range q.locks.In(span.Range) {
		before := span
		before.Next = locked.First
		if before.Len() > 0 {
			all = append(all, before)
		}
		span.First = locked.Next
	}

	if span.Len() > 0 {
		all = append(all, span)
	}
	return all
}

// makeAvailable adds open records without a lock or a delay to the pool.
func (q *queue) makeAvailable(r share.Range, count share.DeliveryCount) {
	q.partFor(count).Set(r, count)
}

// takeAvailable removes a result of available from the pool.
func (q *queue) takeAvailable(r share.Acquired) { q.partFor(r.Count).Delete(r.Range) }

func (q *queue) partFor(count share.DeliveryCount) *offsetSet {
	switch {
	case count == 0:
		return &q.pool.fresh
	case q.isLastAttempt(count):
		return &q.pool.last
	}
	return &q.pool.returned
}

// available returns the open offsets of r that have no lock or delay, ascending. Unless the group is or
// becomes ordered, that includes the offsets from Next on, but only if r has Next. So no first delivery
// skips a record.
func (q *queue) available(r share.Range) (all []share.Acquired) {
	for _, part := range [...]*offsetSet{&q.pool.fresh, &q.pool.returned, &q.pool.last} {
		for span := range part.In(r) {
			all = append(all, share.Acquired{Range: span.Range, Count: span.Value})
		}
	}
	slices.SortFunc(all, func(a, b share.Acquired) int { return cmp.Compare(a.First, b.First) })

	if next := q.group.Next; q.cursors == nil && !q.settings.Ordered && r.First <= next && next < r.Next {
		all = append(all, share.Acquired{Range: share.Range{First: next, Next: r.Next}})
	}
	return all
}

// readable returns the offsets that the group may read.
func (q *queue) readable() share.Range {
	log := &q.leader.log
	if q.settings.ReadCommitted {
		return share.Range{First: log.Start, Next: log.LastStable}
	}
	return share.Range{First: log.Start, Next: log.HighWatermark}
}

// unread returns the readable offsets that the group has not come to.
func (q *queue) unread() share.Range {
	return q.readable().Within(share.Range{First: q.group.Next, Next: sharestate.AllOffsets.Next})
}
