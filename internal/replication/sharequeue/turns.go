package sharequeue

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

const (
	// turnDuration is how long a fetch may read before the next one gets a turn too.
	turnDuration = 100 * time.Millisecond
	// writePause is how long a queue offers no turn after it could not write.
	writePause = 500 * time.Millisecond
	// turnGapMax is the longest run of unavailable offsets inside a turn. The fetch would read all
	// of them in vain.
	turnGapMax = 256
)

// turns decides which fetch reads next.
type turns struct {
	// waiting has the sessions that have a fetch, longest wait first.
	waiting []*session
	// holder is the session that reads, until ends at the latest, or nil.
	holder *session
	ends   time.Time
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

	first := q.firstAvailable()
	q.invitations.note(now, first.lastAttempt.Len() > 0)
	if first == (firstRecords{}) {
		q.dismissReserved()
		return
	}

	if !now.Before(t.pausedUntil) && q.leader.partition.MetadataStale() {
		t.pausedUntil = now.Add(writePause)
	}
	if now.Before(t.pausedUntil) {
		q.dismissReserved()
		q.dropFetches(func(s *session) bool { return now.After(s.fetch.expires) })
		q.wakeAt(now, t.pausedUntil)
		return
	}

	q.dropFetches(func(s *session) bool { return t.holder == nil && q.offerTo(now, s, first) })
}

// offerTo tells a fetch whether it can have one of the first records, and reports whether that has
// ended its wait.
func (q *queue) offerTo(now time.Time, s *session, first firstRecords) (over bool) {
	f := s.fetch
	lastAttemptWaits := first.lastAttempt.Len() > 0 && q.freeLocks() > 0

	switch {
	case now.After(f.expires):
	case !q.joined(s):
		return false
	case f.Mode == Reserved && q.allowance(s, first.lastAttempt) > 0:
		offset := first.lastAttempt.First
		q.giveTurn(now, s, share.Range{First: offset, Next: offset + 1})
	case f.Mode == Reserved:
		f.Offer(Offer{NoLastAttempt: true})
	case lastAttemptWaits && q.invitations.invite(now, s):
	case q.allowance(s, first.ordinary) > 0:
		q.giveTurn(now, s, q.turnFor(s, first.ordinary))
	case (s.locks > 0 || lastAttemptWaits) && !f.heldBack:
		f.heldBack = true
		return !f.Offer(Offer{HeldBack: true})
	default:
		return false
	}
	return true
}

func (q *queue) giveTurn(now time.Time, s *session, turn share.Range) {
	f := s.fetch
	if f.Offer(Offer{Turn: share.Ranges{turn}, LastAttempt: f.Mode == Reserved, ReadCommitted: q.settings.ReadCommitted}) {
		q.turns.holder = s
		q.turns.ends = now.Add(turnDuration)
		q.wakeAt(now, q.turns.ends)
	}
}

// turnFor returns the offsets that a fetch should read, unless it is Reserved.
func (q *queue) turnFor(s *session, first share.Acquired) share.Range {
	turn := share.Range{First: first.First, Next: first.First}
	wanted := int64(s.fetch.MaxRecords)

	for r := range q.deliverable(sharestate.AllOffsets) {
		if q.isLastAttempt(r) {
			continue
		}
		if wanted <= 0 || r.First-turn.Next > turnGapMax {
			break
		}

		n := min(q.allowance(s, r), wanted)
		if n > 0 {
			turn.Next = r.First + batch.Offset(n)
		}
		if n < r.Len() {
			break
		}
		wanted -= n
	}
	return turn
}

// firstRecords has the first available records of each kind. Either range may be empty.
type firstRecords struct{ ordinary, lastAttempt share.Acquired }

func (q *queue) firstAvailable() (first firstRecords) {
	if q.group == nil {
		return first
	}

	for r := range q.deliverable(sharestate.AllOffsets) {
		switch last := q.isLastAttempt(r); {
		case last && first.lastAttempt.Len() == 0:
			first.lastAttempt = r
		case !last && first.ordinary.Len() == 0:
			first.ordinary = r
		}
	}
	return first
}

// deliverable yields the available offsets of r that the group may read.
func (q *queue) deliverable(r share.Range) iter.Seq[share.Acquired] {
	log := &q.leader.log
	readable := share.Range{First: log.Start, Next: log.HighWatermark}
	if q.settings.ReadCommitted {
		readable.Next = log.LastStable
	}
	return q.available(r.Within(readable), max(q.group.Next, log.Start))
}

// available yields the open offsets of r that have no lock, ascending and with the number of their
// deliveries so far. Offsets from next on are included only if r has next, so that no first delivery
// skips a record. The loop must not change the queue.
func (q *queue) available(r share.Range, next batch.Offset) iter.Seq[share.Acquired] {
	return func(yield func(share.Acquired) bool) {
		for span := range q.group.Unfinished(r) {
			if span.Value.Status == sharestate.Open && !q.eachUnlocked(span.Range, span.Value.Count, yield) {
				return
			}
		}

		if r.First <= next && next < r.Next {
			yield(share.Acquired{Range: share.Range{First: next, Next: r.Next}})
		}
	}
}

// eachUnlocked yields the parts of r that have no lock, and returns false once yield does.
func (q *queue) eachUnlocked(r share.Range, count share.DeliveryCount, yield func(share.Acquired) bool) bool {
	rest := share.Acquired{Range: r, Count: count}
	for locked := range q.locks.In(r) {
		before := rest
		before.Next = locked.First
		if before.Len() > 0 && !yield(before) {
			return false
		}
		rest.First = locked.Next
	}
	return rest.Len() == 0 || yield(rest)
}
