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

	scans := q.cursors != nil && a.Secret == q.group.Secret
	if scans {
		q.noteUndecodable(now, &a)
	}

	if s == nil || !q.joined(s) || a.Read.Len() == 0 || q.settings.Paused {
		a.Done(nil, nil)
		return
	}
	if !q.mayWrite(2*len(a.Records) + 2*len(a.Keys) + 1) {
		q.turns.pausedUntil = now.Add(writePause)
		a.Done(nil, nil)
		return
	}

	if scans {
		q.learnKeys(&a)
	}
	d := &delivery{Acquisition: a, session: s, group: q.group}
	q.deliverRead(d)

	// A scan that only passes over records waits for its frame too. Behind a long backlog, one member would
	// otherwise propose frames faster than a slow disk commits them.
	if d.records == 0 && (!scans || q.frames.next.empty()) {
		a.Done(nil, nil)
		return
	}

	// Even a fetch that has lost its turn must not wait for the end of another.
	q.turns.ended = true
	q.frames.await(func(now time.Time, err error) { q.send(now, d, err) })
}

// deliverRead locks the records of a read in their order, and finishes the gaps on the way.
func (q *queue) deliverRead(d *delivery) {
	rest := d.Records
	for _, gap := range d.Read {
		for ; len(rest) > 0 && rest[0].First < gap.Next; rest = rest[1:] {
			records := rest[0]
			q.finishGap(share.Range{First: gap.First, Next: records.First})
			if d.records >= int64(d.MaxRecords) || !q.deliver(d, records) {
				return
			}
			gap.First = records.Next
		}
		q.finishGap(gap)
	}
}

// deliver locks the available ones among records, and returns false if it had to leave any. It passes
// over the kind of record that the turn is not for.
func (q *queue) deliver(d *delivery, records share.Range) bool {
	for _, r := range q.available(records.Within(q.readable())) {
		if q.isLastAttempt(r.Count) != d.LastAttempt {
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
	if r.First >= q.group.Next {
		n = min(n, q.room())
	}

	switch last := q.isLastAttempt(r.Count); {
	case s.locks > 0 && (last || s.lastAttempt):
		return 0
	case last:
		n = min(n, 1)
	}
	return max(n, 0)
}

// lock adds available records to a delivery.
func (q *queue) lock(d *delivery, r share.Acquired) {
	if d.LastAttempt {
		q.invitations = invitations{}
	}
	d.session.lastAttempt = d.LastAttempt
	d.session.locks += r.Len()
	d.records += r.Len()

	q.takeAvailable(r)
	q.locks.Set(r.Range, lock{session: d.session})

	r.Count = r.Count.Next()
	if q.cursors == nil {
		q.change(r.Range, sharestate.Record{Count: r.Count})
	} else {
		q.update(r.Range, func(head *sharestate.Record) {
			head.Count = r.Count
			head.Returned = 0
		})
	}

	if last := len(d.acquired) - 1; last >= 0 && d.acquired[last].Next == r.First && d.acquired[last].Count == r.Count {
		d.acquired[last].Next = r.Next
		return
	}
	d.acquired = append(d.acquired, r)
}

// send passes a committed delivery to its fetch, and starts the duration of its locks.
//
// If the fetch has ended or the group has been paused, no member has seen the delivery counts, and the next delivery repeats them.
// Otherwise commits that outlast their fetches would use up a record's attempts. That delivery still
// needs a frame, whose commit proves that no other leader has delivered the records.
func (q *queue) send(now time.Time, d *delivery, err error) {
	if err != nil || q.group != d.group || d.records == 0 { // in each case, it has no locks
		d.Done(nil, err)
		return
	}

	// The fetch responds on its own goroutine. By then the member must not look idle, and a pause that
	// follows the response must extend these locks.
	d.session.holder.AddLocks(d.records)
	l := q.newLock(now, d.session)

	sent := false
	if d.session.ended || q.leader.host.Settings(q.name, q.defaults).Paused {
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
			q.makeAvailable(r.Range, r.Count-1)
		}
	}

	q.wakeAt(now, q.firstExpiry)
	if !sent {
		q.offerTurn(now)
	}
}
