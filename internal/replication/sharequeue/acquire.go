package sharequeue

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// delivery is the records that one Acquisition locks.
type delivery struct {
	Acquisition
	session  *session
	group    *sharestate.Group
	acquired []share.Acquired
	records  int64
}

func (q *queue) acquire(now time.Time, a Acquisition) {
	s := q.sessions[a.ID]
	if s != nil && s == q.turns.holder {
		q.endTurn()
	}

	if s == nil || !q.joined(s) || a.Read.Len() == 0 {
		a.Done(nil, nil)
		return
	}
	if !q.mayWrite(2*len(a.Records) + 1) {
		q.turns.pausedUntil = now.Add(writePause)
		a.Done(nil, nil)
		return
	}

	d := &delivery{Acquisition: a, session: s, group: q.group}
	q.deliverRead(d)
	if d.records == 0 {
		a.Done(nil, nil)
		return
	}

	// Even a fetch that has lost its turn must not wait for the end of another.
	q.turns.ended = true
	q.frames.await(func(now time.Time, err error) { q.send(now, d, err) })
}

// deliverRead locks the records of a read in their order, and finishes the gaps on the way.
func (q *queue) deliverRead(d *delivery) {
	gap := d.Read[0]
	for _, records := range d.Records {
		q.finishGap(share.Range{First: gap.First, Next: records.First})
		if d.records >= int64(d.MaxRecords) || !q.deliver(d, records) {
			return
		}
		gap.First = records.Next
	}
	q.finishGap(gap)
}

func (q *queue) finishGap(gap share.Range) {
	for _, r := range slices.Collect(q.deliverable(gap)) {
		q.change(r.Range, sharestate.Record{Status: sharestate.Finished})
	}
}

// deliver locks the available ones among records, and returns false if it had to leave any. It passes
// over the kind of record that the turn is not for.
func (q *queue) deliver(d *delivery, records share.Range) bool {
	for _, r := range slices.Collect(q.deliverable(records)) {
		if q.isLastAttempt(r) != d.LastAttempt {
			continue
		}

		n := q.allowance(d.session, r)
		if d.Exact {
			n = min(n, int64(d.MaxRecords)-d.records)
		}

		all := n == r.Len()
		if n > 0 {
			r.Next = r.First + batch.Offset(n)
			q.lock(d, r)
		}
		if !all {
			return false
		}
	}
	return true
}

// allowance returns how many of some available records a session may lock now.
func (q *queue) allowance(s *session, r share.Acquired) int64 {
	n := min(r.Len(), q.freeLocks())

	// Returned records, and those that await a dead letter, also hold back first deliveries.
	if r.First >= q.group.Next {
		n = min(n, q.settings.MaxLocks-q.group.UnfinishedCount())
	}

	switch last := q.isLastAttempt(r); {
	case s.locks > 0 && (last || s.lastAttempt):
		return 0
	case last:
		n = min(n, 1)
	}
	return max(n, 0)
}

// freeLocks returns how many more records may be locked to sessions, which can be negative.
func (q *queue) freeLocks() int64 {
	return q.settings.MaxLocks - (q.locks.Offsets() - q.delayed.locks)
}

// lock adds available records to a delivery.
func (q *queue) lock(d *delivery, r share.Acquired) {
	if d.LastAttempt {
		q.invitations = invitations{}
	}
	d.session.lastAttempt = d.LastAttempt
	d.session.locks += r.Len()
	d.records += r.Len()

	r.Count = r.Count.Next()
	q.change(r.Range, sharestate.Record{Count: r.Count})
	q.locks.Set(r.Range, lock{session: d.session})

	if last := len(d.acquired) - 1; last >= 0 && d.acquired[last].Next == r.First && d.acquired[last].Count == r.Count {
		d.acquired[last].Next = r.Next
		return
	}
	d.acquired = append(d.acquired, r)
}

// send passes a committed delivery to its fetch, and starts the duration of its locks.
//
// If the fetch has ended, no member has seen the delivery counts, and the next delivery repeats them.
// Otherwise commits that outlast their fetches would use up a record's attempts. That delivery still
// needs a frame, whose commit proves that no other leader has delivered the records.
func (q *queue) send(now time.Time, d *delivery, err error) {
	if err != nil || q.group != d.group { // either way, the locks are gone
		d.Done(nil, err)
		return
	}

	// The fetch responds on its own goroutine. By then the member must not look idle, and a pause that
	// follows the response must extend these locks.
	d.session.holder.AddLocks(d.records)
	l := q.newLock(now, d.session)

	sent := false
	if d.session.ended {
		d.Done(nil, nil)
	} else {
		sent = d.Done(slices.Clone(d.acquired), nil)
	}

	for _, r := range d.acquired {
		if sent {
			q.setLock(r.Range, l)
		} else {
			q.unlock(r.Range, d.session)
			q.group.Uncount(r.Range)
		}
	}

	q.wakeAt(now, q.firstExpiry)
	if !sent {
		q.offerTurn(now)
	}
}
