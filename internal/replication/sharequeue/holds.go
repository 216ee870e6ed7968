package sharequeue

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// A key whose head has failed for good is held: its later records wait, until an operator reopens or
// skips the head.

// hold holds the key of a head that is neither locked nor in the pool.
func (q *queue) hold(head sharestate.Change) {
	head.Value.Status = sharestate.Held
	head.Value.Returned = 0
	q.change(head.Range, head.Value)
	q.trimHints(head.Value)
}

// Holds lists up to limit of a group's held keys in the committed state, from an offset on.
func (l *Leader) Holds(group string, from batch.Offset, limit int) (page share.Holds) {
	g := l.committedGroup(group)
	if g == nil {
		return page
	}

	page.ID = g.ID
	for head := range g.Unfinished(share.Range{First: from, Next: g.Next}) {
		if head.Value.Status != sharestate.Held {
			continue
		}
		if len(page.Keys) >= min(limit, share.HoldsMax) {
			page.More = true
			break
		}

		page.Keys = append(page.Keys, share.Hold{
			Head:     share.Head{Offset: head.First, Retries: head.Value.Retries},
			Attempts: head.Value.Count,
			Waiting:  sharestate.WaitingIn(l.log.offsets(), head),
		})
	}
	return page
}

// Resolve reopens or skips held heads. done is called once, on the partition's goroutine, and must not
// block. It gets a result for each head once the changes are committed, or share.ErrTooManyHeads,
// share.ErrDiskFull or share.ErrNotLeader.
func (l *Leader) Resolve(now time.Time, r share.Resolution, done func([]share.Resolved, error)) {
	q := l.touch(now, r.Group)
	switch {
	case len(r.Heads) > share.HoldsMax:
		done(nil, share.ErrTooManyHeads)
		return
	case l.partition.MetadataStale():
		done(nil, share.ErrNotLeader)
		return
	case !q.mayWrite(2 * len(r.Heads)):
		done(nil, share.ErrDiskFull)
		return
	}

	results := make([]share.Resolved, len(r.Heads))
	if q.group != nil && q.group.ID == r.ID {
		for i, head := range r.Heads {
			results[i] = q.resolve(head, r.Skip)
		}
		q.finishDeleted() // a head stays held after its record is deleted
	}

	// Even NotHeld may rest on a frame in flight, such as that of an earlier request for the same heads.
	q.frames.awaitAll(func(_ time.Time, err error) {
		if err != nil {
			results = nil
		}
		done(results, err)
	})
}

func (q *queue) resolve(head share.Head, skip bool) share.Resolved {
	r, listed := q.group.Record(head.Offset)
	switch {
	case !listed || r.Key == share.NoKey || r.Retries != head.Retries:
		return share.NotHeld
	case r.Status.AwaitsDeadLetter():
		return share.AwaitsDeadLetter
	case r.Status != sharestate.Held:
		return share.NotHeld
	case skip:
		q.finish(only(head.Offset))
	default:
		q.change(only(head.Offset), sharestate.Record{Retries: r.Retries + 1, Cursor: r.Cursor})
		q.makeAvailable(only(head.Offset), 0)
	}
	return share.Applied
}
