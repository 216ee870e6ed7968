package sharequeue

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// A record that waits for its next attempt has a lock without a member: it is locked to
// queue.delayed. So it is not available, counts toward the limit on unfinished records, and returns
// when that lock expires.

// delay holds back available records that have had a number of attempts, if the group has a backoff.
func (q *queue) delay(now time.Time, r share.Range, attempts share.DeliveryCount) {
	delay := q.settings.Backoff.After(attempts)
	if delay == 0 {
		return
	}

	q.setLock(r, lock{session: &q.delayed, deadline: now.Add(delay)})
	q.delayed.locks += r.Len()
}

// restartDelays delays all returned records anew. A new leader does not know when they have
// returned, and a changed backoff must also end the delays that a mistaken one has started.
func (q *queue) restartDelays(now time.Time) {
	if q.group == nil {
		return
	}

	for _, span := range slices.Collect(q.locks.In(sharestate.AllOffsets)) {
		if span.Value.session == &q.delayed {
			q.unlock(span.Range, &q.delayed)
		}
	}

	for _, r := range slices.Collect(q.available(share.Range{Next: q.group.Next}, q.group.Next)) {
		if r.Count > 0 {
			q.delay(now, r.Range, r.Count)
		}
	}
}
