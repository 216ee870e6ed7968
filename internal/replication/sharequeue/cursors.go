package sharequeue

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// An ordered group's state lists only the head of each key, so heads are locked, delayed and failed like
// the records of any queue. What differs is how a record gets into the state: a scan finds a key that has
// no cursor (scans.go), or the key's previous head finishes (this file).
//
// Suppose that offsets 3, 8 and 9 have the same key. Its head is 3, and its cursor says that records up to
// 9 wait. If the leader has the hint 8, an accept of 3 makes 8 the head. Otherwise 3 stays in the state as
// Seeking, until a rescan from offset 4 finds 8.

// cursors is what a leader knows about the keys of an ordered group, beyond the state.
type cursors struct {
	keys map[share.KeyHash]*key
	// seeking has the keys whose head is Seeking, in the order of their next rescans.
	seeking []*key
	// logStart is the log start offset that finishDeleted has last compared those keys with.
	logStart batch.Offset

	hints hints
	scans
}

// key is a key that has a cursor.
type key struct {
	head batch.Offset
	// hints has all of the key's records that are above head and below known, ascending.
	hints []batch.Offset
	known batch.Offset
	// fullIn is the number of the latest scan that had no room for one of the key's hints.
	fullIn uint64
}

// loadCursors builds the cursors of a new state, which have no hints.
func (q *queue) loadCursors() {
	q.dropCursors()
	if q.group == nil || !q.group.Secret.Exists() {
		return
	}

	c := &cursors{keys: map[share.KeyHash]*key{}, hints: hints{budget: q.leader.budget}}
	for span := range q.group.Unfinished(sharestate.AllOffsets) {
		if span.Value.Key == share.NoKey {
			continue
		}

		k := &key{head: span.First, known: span.Next}
		c.keys[span.Value.Key] = k
		if span.Value.Status == sharestate.Seeking {
			c.seeking = append(c.seeking, k)
		}
	}
	q.cursors = c
}

func (q *queue) dropCursors() {
	if q.cursors != nil {
		q.cursors.hints.release(q.cursors.hints.used)
		q.cursors = nil
	}
}

// switchOrder follows a change of share.order, once all records that the group has started are finished.
// It starts no others until then.
func (q *queue) switchOrder(now time.Time) {
	if q.group == nil || q.settings.Ordered == q.group.Secret.Exists() || q.group.UnfinishedCount() > 0 {
		return
	}
	if !q.mayWrite(1) {
		if len(q.turns.waiting) > 0 {
			q.wakeAt(now, now.Add(writePause))
		}
		return
	}

	// The changes so far need the form of frame that the group has had.
	q.propose()
	if q.leader.closed {
		return
	}

	f := q.group.SwitchOrder()
	q.loadCursors()
	q.leader.partition.Propose(f, func(time.Time) {})
}

// finish finishes records that are not in the pool. In an ordered group, their keys continue.
func (q *queue) finish(r share.Range) {
	if q.cursors == nil {
		q.change(r, finished)
		return
	}

	// Most keys have nothing more, so the whole range is finished at once.
	var continued []sharestate.Cursor
	for span := range q.group.Unfinished(r) {
		if cursor := span.Value.Cursor; cursor.Last > 0 {
			continued = append(continued, cursor)
		} else {
			delete(q.cursors.keys, cursor.Key)
		}
	}

	q.change(r, finished)
	for _, cursor := range continued {
		q.advance(q.cursors.keys[cursor.Key], cursor)
	}
}

// advance continues a key whose head is finished.
func (q *queue) advance(k *key, cursor sharestate.Cursor) {
	logStart := q.leader.log.Start
	if next, found := q.cursors.hints.take(k, logStart); found {
		q.moveHead(k, cursor, next)
		return
	}

	if max(k.known, logStart) > cursor.Last {
		q.removeCursor(k, cursor)
		return
	}
	q.change(only(k.head), sharestate.Record{Status: sharestate.Seeking, Cursor: cursor})
	q.cursors.seeking = append(q.cursors.seeking, k)
}

// moveHead replaces a key's finished head with the first of its waiting records.
func (q *queue) moveHead(k *key, cursor sharestate.Cursor, next batch.Offset) {
	q.change(only(k.head), finished)
	k.head = next

	if next < cursor.Last {
		cursor.Waiting = max(cursor.Waiting-1, 1)
	} else {
		q.frames.countDeleted(next, cursor.Waiting-1)
		cursor = sharestate.Cursor{Key: cursor.Key}
	}

	q.change(only(next), sharestate.Record{Cursor: cursor})
	q.makeAvailable(only(next), 0)
}

// removeCursor forgets a key whose head is finished, and which has no later record below Next. Any that
// the cursor still counts have been deleted.
func (q *queue) removeCursor(k *key, cursor sharestate.Cursor) {
	q.change(only(k.head), finished)
	q.frames.countDeleted(k.head, cursor.Waiting)
	delete(q.cursors.keys, cursor.Key)
}

// endSearches takes the keys off the list of seeking ones that have a head again, or have no record left.
func (q *queue) endSearches() {
	c := q.cursors
	c.seeking = slices.DeleteFunc(c.seeking, func(k *key) bool {
		head, _ := q.group.Record(k.head)
		if head.Status != sharestate.Seeking {
			return true
		}

		nothingLeft := max(k.known, q.leader.log.Start) > head.Last
		if nothingLeft {
			q.removeCursor(k, head.Cursor)
		}
		return nothingLeft
	})
}
