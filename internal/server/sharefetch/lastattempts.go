package sharefetch

import (
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/sharemembers"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// A session takes a last attempt in these steps, which can span several fetches:
//
//  1. A partition invites it. It reserves its member, and asks no partition for records.
//  2. Once the member is idle on all nodes, it asks that partition for the last attempt.
//  3. Once that is acknowledged, it asks for the next, until the partition has none or runMax is over.
//
// If the member stays busy for longer than the invitation allows, the session goes back to ordinary
// records.

const (
	// reservedPoll is how often a fetch that a reservation holds back looks at it.
	reservedPoll = 10 * time.Millisecond
	// reservedWait limits the wait for the other nodes and for the inviting partition.
	reservedWait = 2 * sharemembers.ReplyTimeout
	// invitationPause is how long a session takes no invitation after one has failed.
	invitationPause = 250 * time.Millisecond
	// runMax is how long a session takes one last attempt after another, and how long it then takes none.
	// An outage can leave 100,000 of them, which would otherwise keep all members from other records.
	runMax = 2 * time.Second
)

// lastAttempts is a session's progress in those steps.
type lastAttempts struct {
	// reservation is nil outside them. from is the partition that has invited the session.
	reservation *sharemembers.Reservation
	from        *partition
	// drain is that of the invitation, and drainEnds is its end.
	drain     time.Duration
	drainEnds time.Time
	// delivered means that a last attempt is in flight or locked, or was at the latest check.
	delivered bool
	// runBegan is when the first last attempt under this reservation was read, or zero.
	runBegan time.Time

	// nextInvitation is when the session takes invitations again.
	nextInvitation time.Time
}

// mode returns how the session asks a partition.
func (s *session) mode(now time.Time) sharequeue.Mode {
	switch l := &s.lastAttempts; {
	case l.reservation != nil:
		return sharequeue.Reserved
	case now.Before(l.nextInvitation):
		return sharequeue.Ordinary
	case s.holder.MayDrain():
		return sharequeue.Invite
	default:
		return sharequeue.InviteIfIdle
	}
}

// release ends the reservation, if there is one.
func (l *lastAttempts) release() {
	if l.reservation != nil {
		l.reservation.End(0)
	}
	*l = lastAttempts{nextInvitation: l.nextInvitation}
}

// giveUp ends a reservation that has failed. The pause leaves a member with long jobs four fifths of
// its time, however many partitions invite it.
func (l *lastAttempts) giveUp(now time.Time) {
	drained := l.drain - max(l.drainEnds.Sub(now), 0)
	l.reservation.End(sharequeue.DrainRatio * drained)
	*l = lastAttempts{nextInvitation: now.Add(invitationPause)}
}

// acceptInvitation reserves the member. A further invitation can only lengthen the drain.
func (f *call) acceptInvitation(p *partition, drain time.Duration) {
	l := &f.session.lastAttempts
	if l.reservation == nil {
		l.reservation = f.session.holder.Reserve(f.lockDuration)
		if l.reservation == nil {
			f.retry(p, reservedPoll)
			return
		}
		l.from = p
	}

	if drain >= l.drain {
		l.drain = drain
		l.drainEnds = f.Now().Add(drain)
	}
	f.retry(p, 0)
}

// finishRun handles a partition that has no further last attempt. Its reply may be for an earlier
// reservation.
func (f *call) finishRun(p *partition) {
	if l := &f.session.lastAttempts; p == l.from {
		l.release()
	}
	f.retry(p, 0)
}

// mayAsk reports whether the fetch may ask for records now. If the session then has a reservation,
// only its partition may be asked.
func (f *call) mayAsk(now time.Time) bool {
	l := &f.session.lastAttempts
	if l.reservation != nil && f.awaitsIdle(now) {
		return false
	}

	if l.reservation == nil && f.session.holder.ReservedElsewhere() {
		f.shortenWait(now)
		return false
	}
	return true
}

// awaitsIdle reports whether the reservation must wait. It ends one that has no purpose any more.
func (f *call) awaitsIdle(now time.Time) bool {
	l := &f.session.lastAttempts
	status := l.reservation.Check()
	f.deadline = earlier(f.deadline, now.Add(reservedWait))

	if l.delivered && f.session.holder.Locks() == 0 {
		l.delivered = false
		l.drainEnds = now.Add(l.drain)

		// More last attempts of a slow partition would keep the member from all others.
		if now.Before(l.from.slowUntil) {
			l.release()
			return false
		}
		if now.Sub(l.runBegan) >= runMax {
			l.release()
			l.nextInvitation = now.Add(runMax)
			return false
		}
	}

	switch {
	case status == sharemembers.Busy && f.acksInFlight+f.deliveriesInFlight > 0: // those may end its locks
		return true
	case l.delivered:
		f.shortenWait(now)
		return true
	case status == sharemembers.Ended: // it has lapsed, or another node has a last attempt
		l.release()
		return false
	case l.from.isLost(), status == sharemembers.Busy && l.drain == 0:
		l.giveUp(now)
		return false
	case status == sharemembers.Busy:
		f.shortenWait(now)
	}
	return status != sharemembers.Idle
}

// isLost reports whether the request has shown that the session cannot fetch from a partition.
func (p *partition) isLost() bool { return !p.fetched || p.fetchFailure.failed() }

// reviewReservation keeps the reservation alive after a request, or gives up on it. The time of a
// drain is judged at the end of a fetch, and not at its start: a slow worker acknowledges its records
// on all nodes together with that fetch.
func (f *call) reviewReservation(fetched bool) {
	l := &f.session.lastAttempts
	if l.reservation == nil {
		return
	}

	now := f.Now()
	hasLastAttempt := l.delivered && f.session.holder.Locks() > f.deliveriesBegun
	overdue := !now.Before(l.drainEnds)
	if !fetched && overdue && !l.delivered { // renewals alone must not hold the member for ever
		return
	}

	status := l.reservation.Check()
	lost := l.from.isLost() || l.from.ackFailure.code == errcode.NotLeaderOrFollower
	if !hasLastAttempt && (lost || fetched && overdue && status != sharemembers.Unknown) {
		l.giveUp(now)
	}
}

// beginDelivery reports whether the fetch may use a turn, which may have been asked for before a
// reservation began. If so, the member counts as busy until endDelivery or the end of the request.
func (f *call) beginDelivery(o sharequeue.Offer) bool {
	r := f.session.lastAttempts.reservation
	if o.LastAttempt != (r != nil) || r != nil && r.Check() != sharemembers.Idle {
		return false
	}
	if !f.session.holder.BeginDelivery() {
		return false
	}

	l := &f.session.lastAttempts
	l.delivered = o.LastAttempt
	if o.LastAttempt && l.runBegan.IsZero() {
		l.runBegan = f.Now()
	}
	f.deliveriesBegun++
	return true
}

func (f *call) endDelivery() {
	f.deliveriesBegun--
	f.session.holder.AddLocks(-1)
}
