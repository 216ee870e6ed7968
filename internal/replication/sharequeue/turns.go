package sharequeue

import (
	"cmp"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// turnDuration is how long a fetch may read before the next one gets a turn too.
	turnDuration = 100 * time.Millisecond
	// writePause is how long a queue offers no turn after it could not write.
	writePause = 500 * time.Millisecond
)

// turns decides which fetch reads next.
type turns struct {
	// waiting has the sessions that have a fetch, longest wait first.
	waiting []*session
	// holder is the session that reads, until ends at the latest, or nil.
	holder *session
	ends   time.Time
	// count is the number of turns that fetches have taken.
	count uint64
	// ended means that a turn has ended since the queue last proposed.
	ended       bool
	pausedUntil time.Time
}

type waitingFetch struct {
	Fetch
	expires  time.Time
	heldBack bool // it has been told
}

func (q *queue) wait(now time.Time, f Fetch) {
	s, known := q.sessions[f.ID]
	if !known {
		s = &session{holder: cmp.Or[Holder](f.Holder, noHolder{})}
		q.sessions[f.ID] = s
	}
	if !known || f.Added {
		s.call = q.calls.started + 1
	}

	if s.fetch == nil {
		q.turns.waiting = append(q.turns.waiting, s)
	}
	s.fetch = &waitingFetch{Fetch: f, expires: now.Add(f.MaxWait)}
}

// dropFetches removes the waiting fetches for which drop returns true.
func (q *queue) dropFetches(drop func(*session) bool) {
	q.turns.waiting = slices.DeleteFunc(q.turns.waiting, func(s *session) bool {
		if drop(s) {
			s.fetch = nil
		}
		return s.fetch == nil
	})
}

func (q *queue) rejectFetches(err error) {
	q.dropFetches(func(s *session) bool {
		s.fetch.Offer(Offer{Err: err})
		return true
	})
}

func (q *queue) endTurn() {
	q.turns.holder = nil
	q.turns.ended = true
}

// offerTurn gives a turn to the fetch that has waited longest among those that can get a record.
func (q *queue) offerTurn(now time.Time) {
	t := &q.turns
	if t.holder != nil || len(t.waiting) == 0 {
		return
	}

	if q.group == nil {
		q.dismissReserved()
		return
	}

	lastAttempt := q.firstLastAttempt()
	q.invitations.note(now, lastAttempt.Len() > 0 && !q.settings.Paused)
	if lastAttempt.Len() == 0 && !q.recordsWait() {
		q.dismissReserved()
		return
	}

	// Nothing tells the queue when either of these ends, so it looks again after a pause.
	if !now.Before(t.pausedUntil) && (q.settings.Paused || q.leader.partition.MetadataStale()) {
		t.pausedUntil = now.Add(writePause)
	}
	if now.Before(t.pausedUntil) {
		q.dismissReserved()
		q.dropFetches(func(s *session) bool { return now.After(s.fetch.expires) })
		q.wakeAt(now, t.pausedUntil)
		return
	}

	q.dropFetches(func(s *session) bool { return t.holder == nil && q.offerTo(now, s, lastAttempt) })
	if q.cursors != nil && !q.mayScan(now) {
		q.wakeAt(now, q.cursors.notBefore)
	}
}

// recordsWait reports whether any record that is not a last attempt waits for a turn, a free lock or the
// head of its key.
func (q *queue) recordsWait() bool {
	return q.pool.fresh.Offsets()+q.pool.returned.Offsets()+q.unread().Len() > 0 || q.group.Waiting() > 0
}

// firstLastAttempt returns the first record that waits for its last attempt, or none.
func (q *queue) firstLastAttempt() share.Acquired {
	for span := range q.pool.last.In(q.readable()) {
		return share.Acquired{Range: only(span.First), Count: span.Value}
	}
	return share.Acquired{}
}

// offerTo tells a fetch whether it can have a turn, and reports whether that has ended its wait.
func (q *queue) offerTo(now time.Time, s *session, lastAttempt share.Acquired) (over bool) {
	f := s.fetch
	lastAttemptWaits := lastAttempt.Len() > 0 && q.freeLocks() > 0

	switch {
	case now.After(f.expires):
	case !q.joined(s):
		return false
	case f.Mode == Reserved && lastAttemptWaits && q.allowance(s, lastAttempt) > 0:
		q.giveTurn(now, s, plan{offsets: share.Ranges{lastAttempt.Range}})
	case f.Mode == Reserved:
		f.Offer(Offer{NoLastAttempt: true})
	case lastAttemptWaits && q.invitations.invite(now, s):
	case q.giveTurn(now, s, q.planTurn(now, s)):
	case (s.locks > 0 || lastAttemptWaits) && !f.heldBack:
		f.heldBack = true
		return !f.Offer(Offer{HeldBack: true})
	default:
		return false
	}
	return true
}

// giveTurn offers a plan to a fetch, and returns false if the plan is empty.
func (q *queue) giveTurn(now time.Time, s *session, p plan) bool {
	if len(p.offsets) == 0 {
		return false
	}

	f := s.fetch
	o := Offer{Turn: p.offsets, LastAttempt: f.Mode == Reserved, ReadCommitted: q.settings.ReadCommitted}
	if p.scans {
		o.Secret = q.group.Secret
	}
	if !f.Offer(o) {
		return true
	}

	q.turns.holder = s
	q.turns.ends = now.Add(turnDuration)
	q.wakeAt(now, q.turns.ends)
	if !o.LastAttempt {
		q.turns.count++
	}

	// One key's rescan can take thousands of turns, so the keys rotate.
	if c := q.cursors; p.rescans {
		c.seeking = append(c.seeking[1:], c.seeking[0])
	}
	return true
}
