package sharequeue

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// The coordinator owns a group's state ID, and the partition follows it. An operator's reset writes
// only at the coordinator, which it may because the group is empty. Every session that comes later
// makes the leader call the coordinator, and the leader then finds another ID and starts anew.
//
// IDs have no order, so a late reply could undo a newer one. A queue therefore has one call in
// flight, and the replies to a closed Leader are dropped.

// joinPause is how long a queue waits after a call that has given it no state.
const joinPause = 200 * time.Millisecond

// calls tracks a queue's calls to the group coordinator.
type calls struct {
	// started counts the calls, and confirmed is the number of the last one that returned a position.
	started, confirmed uint64
	inFlight           bool
	reportDue          bool
	notBefore          time.Time
}

// joined reports whether a session may get records.
func (q *queue) joined(s *session) bool { return q.group != nil && q.calls.confirmed >= s.call }

// callCoordinator starts a join if a fetch waits for one, and otherwise a report if that is due.
func (q *queue) callCoordinator(now time.Time) {
	if q.calls.inFlight {
		return
	}

	needsJoin := slices.ContainsFunc(q.turns.waiting, func(s *session) bool {
		return !q.joined(s) && !now.After(s.fetch.expires)
	})
	switch {
	case needsJoin && now.Before(q.calls.notBefore):
		q.wakeAt(now, q.calls.notBefore)
	case needsJoin && q.group == nil && q.leader.groups() >= share.GroupsPerPartition:
		q.rejectFetches(share.ErrTooManyGroups)
	case needsJoin:
		q.leader.host.Join(q.name, q.startCall())
	case q.calls.reportDue && q.group != nil:
		// Only a committed start offset is reported, because a restore resumes from it.
		if committed := q.leader.partition.Committed().Find(q.group.ID); committed != nil {
			q.calls.reportDue = false
			q.leader.host.Report(q.name, committed.Position(), q.startCall())
		}
	}
}

// groups counts the groups that have state or may be about to get it.
func (l *Leader) groups() (n int) {
	for _, q := range l.queues {
		if q.group != nil || q.calls.inFlight {
			n++
		}
	}
	return n
}

// startCall returns the function that takes the reply to a new call.
func (q *queue) startCall() func(share.Position, error) {
	q.calls.started++
	q.calls.inFlight = true

	return func(p share.Position, err error) {
		q.post(func(now time.Time) {
			q.calls.inFlight = false
			if err == nil && q.follow(p) && p.Exists() {
				q.calls.confirmed = q.calls.started
			} else {
				q.calls.notBefore = now.Add(joinPause)
			}
		})
	}
}

// follow gives the queue the coordinator's state ID, and reports whether it could.
func (q *queue) follow(p share.Position) bool {
	l := q.leader
	if q.group == nil && !p.Exists() || q.group != nil && q.group.ID == p.ID {
		return true
	}

	// Frames name a group only by its state ID.
	taken := slices.ContainsFunc(l.queues, func(other *queue) bool { return other.group != nil && other.group.ID == p.ID })
	if taken || !q.mayWrite(1+len(q.name)/changeBytes) {
		return false
	}

	// The changes under the old ID go first, because requests wait for them.
	q.propose()
	if l.closed {
		return false
	}

	for span := range q.locks.In(sharestate.AllOffsets) {
		span.Value.session.locks = 0
	}
	q.locks = sharestate.Spans[lock]{}
	q.group = nil

	if p.Exists() {
		p.Start = min(p.Start, l.log.HighWatermark)
		q.group = sharestate.NewGroup(q.name, p)
		l.logger.Info("share group starts at a new offset", "share_group", q.name, "offset", int64(p.Start))
	} else {
		p = share.Position{}
		l.logger.Info("share group removed, because its coordinator has no offset for it", "share_group", q.name)
	}

	l.partition.Propose(sharestate.Frame{Group: q.name, Position: p}, func(time.Time) {})

	// Retention may have passed the offset before the group's first fetch.
	q.finishDeleted()
	return true
}
