package sharequeue

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// A last attempt goes only to a member that has no other record. Suppose that offset 7 crashes every
// member that gets it, or takes all of its time, and that 8 has always come with it. If they went out
// together once more, 8 would be exhausted although no member has looked at it.
//
// The other record may be in any partition, so the queue cannot decide this alone. It invites a
// member, which reserves itself on all nodes (package sharemembers) and comes back with a Reserved
// fetch. All other fetches pass over the last attempt, so the partition goes on meanwhile.
//
// Every idle member is invited. Under a steady load none may ever be idle, so after a while one
// member at a time is also asked to drain: it gets no records until it has finished those that it
// has. Nobody knows how long its jobs take, so a drain is limited to a part of the time that the last
// attempt has waited. The drains therefore grow until one succeeds.

const (
	// drainAfter is how long a last attempt waits for an idle member before any is drained.
	drainAfter = 5 * time.Second
	// DrainRatio is the time that a last attempt has waited, divided by the limit of a drain.
	DrainRatio = 4
	// drainMax limits a drain, during which a group with one member gets no records.
	drainMax = 5 * time.Minute
)

// invitations tracks the wait of a queue's last attempts. Each delivery of one resets it.
type invitations struct {
	// since is when the wait began, or zero. nextDrain is when the next drain may begin.
	since, nextDrain time.Time
}

// isLastAttempt reports whether the next delivery of a record with that many so far would be its last.
func (q *queue) isLastAttempt(count share.DeliveryCount) bool {
	return q.settings.Exhausts(count.Next())
}

// note is told whether a last attempt waits.
func (i *invitations) note(now time.Time, waiting bool) {
	switch {
	case !waiting:
		*i = invitations{}
	case i.since.IsZero():
		i.since = now
	}
}

// invite invites a session's fetch to a waiting last attempt, and reports whether it has.
func (i *invitations) invite(now time.Time, s *session) bool {
	f := s.fetch

	var drain time.Duration
	if waited := now.Sub(i.since); f.Mode == Invite && waited >= drainAfter && !now.Before(i.nextDrain) {
		drain = min(waited/DrainRatio, drainMax)
	}
	if f.Mode == Ordinary || drain == 0 && s.holder.Locks() > 0 {
		return false
	}

	if f.Offer(Offer{Invited: true, Drain: drain}) && drain > 0 {
		i.nextDrain = now.Add(drain)
	}
	return true
}

// dismissReserved tells the Reserved fetches that they cannot have a last attempt now. Their members
// get no other records while they wait.
func (q *queue) dismissReserved() {
	q.dropFetches(func(s *session) bool {
		if s.fetch.Mode != Reserved {
			return false
		}
		s.fetch.Offer(Offer{NoLastAttempt: true})
		return true
	})
}
