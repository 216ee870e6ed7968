package sharequeue

import (
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// expiryPause is the least time between two searches for expired locks, or for delays that are over.
// During an outage, each of thousands of records has a delay that ends at another time.
const expiryPause = 20 * time.Millisecond

// lock reserves a record for a session.
type lock struct {
	session *session
	// deadline is zero until the delivery is committed. Until then nothing but a reset ends the lock.
	// It leaves out the time for which the holder has been paused; see expiry.
	deadline time.Time
}

// expiry returns when a lock with a deadline ends, unless its holder is paused before that.
func (l lock) expiry() time.Time { return l.deadline.Add(l.session.holder.Paused()) }

// newLock returns a lock whose duration begins now.
func (q *queue) newLock(now time.Time, s *session) lock {
	return lock{session: s, deadline: now.Add(q.settings.LockDuration - s.holder.Paused())}
}

func (q *queue) setLock(r share.Range, l lock) {
	q.locks.Set(r, l)
	q.noteExpiry(l.expiry())
}

func (q *queue) noteExpiry(expiry time.Time) {
	if q.firstExpiry.IsZero() || expiry.Before(q.firstExpiry) {
		q.firstExpiry = expiry
	}
}

// unlock ends locks whose delivery is committed.
func (q *queue) unlock(r share.Range, s *session) {
	q.locks.Delete(r)
	s.locks -= r.Len()
	s.holder.AddLocks(-r.Len())
}

// dropLocks ends all locks, without counting an attempt as failed.
func (q *queue) dropLocks() {
	for span := range q.locks.In(sharestate.AllOffsets) {
		s := span.Value.session
		s.locks = 0
		if !span.Value.deadline.IsZero() {
			s.holder.AddLocks(-span.Len())
		}
	}
	q.locks = sharestate.Spans[lock]{}
}

func (q *queue) acknowledge(now time.Time, a Acknowledgment) {
	s := q.sessions[a.ID]
	if err := q.checkAcks(s, a.Acks); err != nil {
		a.Done(err)
		return
	}

	wrote := false
	for _, ack := range a.Acks {
		wrote = q.applyAck(now, s, ack) || wrote
	}

	if wrote {
		q.frames.await(func(_ time.Time, err error) { a.Done(err) })
	} else {
		a.Done(nil)
	}
}

// checkAcks returns nil if all acknowledgments can be applied. s is nil for an unknown session.
func (q *queue) checkAcks(s *session, acks []share.Ack) error {
	if q.leader.partition.MetadataStale() {
		return share.ErrNotLeader
	}

	var previous share.Range
	for _, ack := range acks {
		if ack.First < previous.Next || !q.holds(s, ack.Range) {
			return fmt.Errorf("%w: offsets %d to %d", share.ErrNotLocked, ack.First, ack.Next-1)
		}
		previous = ack.Range
	}

	onlyRenews := !slices.ContainsFunc(acks, func(ack share.Ack) bool { return ack.Type != share.Renew })
	if !onlyRenews && !q.mayWrite(len(acks)) {
		return share.ErrDiskFull
	}
	return nil
}

// holds reports whether a session has been sent all records of r, and still has their locks.
func (q *queue) holds(s *session, r share.Range) bool {
	var held int64
	for span := range q.locks.In(r) {
		if span.Value.session == s && !span.Value.deadline.IsZero() {
			held += span.Len()
		}
	}
	return held > 0 && held == r.Len()
}

// applyAck applies one acknowledgment, and reports whether its response must wait for the next frame.
func (q *queue) applyAck(now time.Time, s *session, ack share.Ack) (wrote bool) {
	if ack.Type == share.Renew {
		q.setLock(ack.Range, q.newLock(now, s))
		return false
	}

	q.unlock(ack.Range, s)
	switch ack.Type {
	case share.Accept:
		q.finish(ack.Range)
		q.frames.count(share.Accepted, ack.Len())
	case share.Reject:
		q.fail(ack.Range, sharestate.Rejected)
		q.frames.count(share.Rejected, ack.Len())
	default:
		return q.giveBack(now, ack.Range, share.Released, s.lastAttempt)
	}
	return true
}

// giveBack ends an attempt that has failed, after its records are unlocked. Those at the delivery
// limit are exhausted, unless mayExhaust is false. They then get one more attempt. That includes
// records that were delivered together before the limit was lowered.
func (q *queue) giveBack(now time.Time, r share.Range, outcome share.Outcome, mayExhaust bool) (wrote bool) {
	returned := r.Len()
	for _, span := range slices.Collect(q.group.Unfinished(r)) {
		if mayExhaust && q.settings.Exhausts(span.Value.Count) {
			q.fail(span.Range, sharestate.Exhausted)
			q.frames.count(share.Exhausted, span.Len())
			returned -= span.Len()
		} else {
			q.startDelay(now, span)
			q.trimHints(span.Value)
		}
	}

	if returned > 0 {
		q.leader.host.Count(q.name, outcome, returned)
	}
	return returned < r.Len()
}

func (q *queue) expireLocks(now time.Time) {
	if q.firstExpiry.IsZero() || now.Before(q.firstExpiry) {
		return
	}
	q.endLocks(now, func(l lock) bool {
		expired := !now.Before(l.expiry())
		if expired {
			l.session.holder.NoteExpiry(q.settings.LockDuration)
		}
		return expired
	})

	q.firstExpiry = time.Time{}
	for span := range q.locks.In(sharestate.AllOffsets) {
		if !span.Value.deadline.IsZero() {
			q.noteExpiry(span.Value.expiry())
		}
	}
	if soonest := now.Add(expiryPause); !q.firstExpiry.IsZero() && q.firstExpiry.Before(soonest) {
		q.firstExpiry = soonest
	}
}

func (q *queue) endSession(now time.Time, id uint64) {
	s := q.sessions[id]
	if s == nil {
		return
	}
	delete(q.sessions, id)
	s.ended = true

	if s.fetch != nil {
		q.dropFetches(func(waiting *session) bool { return waiting == s })
	}
	if q.turns.holder == s {
		q.endTurn()
	}
	if s.locks > 0 {
		q.endLocks(now, func(l lock) bool { return l.session == s })
	}
}

// endLocks ends the locks that match, among those whose records have been sent.
func (q *queue) endLocks(now time.Time, matches func(lock) bool) {
	var ended []sharestate.Span[lock]
	for span := range q.locks.In(sharestate.AllOffsets) {
		if !span.Value.deadline.IsZero() && matches(span.Value) {
			ended = append(ended, span)
		}
	}
	if len(ended) == 0 {
		return
	}

	mayWrite := q.mayWrite(len(ended))
	for _, span := range ended {
		s := span.Value.session
		q.unlock(span.Range, s)

		// A holder that has just lost its excuse may have been paused in exchange, so the lock must
		// still match afterward.
		failed := s.lastAttempt && !s.holder.Excused() && matches(span.Value)
		q.giveBack(now, span.Range, share.Expired, mayWrite && failed)
	}
}
