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
// Only a join confirms a session, because only its reply has the group's defaults. A new state ID may
// belong to a new group of the same name, so all sessions need a join after it.
//
// IDs have no order, so a late reply could undo a newer one. A queue therefore has one call in
// flight, and the replies to a closed Leader are dropped.

// joinPause is how long a queue waits after a call that has given it no state.
const joinPause = 200 * time.Millisecond

// calls tracks a queue's calls to the group coordinator.
type calls struct {
	// started counts the calls, and confirmed is the number of the last join that returned the current
	// state ID, or 0.
	started, confirmed uint64
	inFlight           bool
	reportDue          bool
	notBefore          time.Time
	place              place
}

// joined reports whether a session may get records.
func (q *queue) joined(s *session) bool { return q.group != nil && q.calls.confirmed >= s.call }

// needsJoin reports whether a fetch waits for a call to the coordinator.
func (q *queue) needsJoin(now time.Time) bool {
	return slices.ContainsFunc(q.turns.waiting, func(s *session) bool {
		return !q.joined(s) && !now.After(s.fetch.expires)
	})
}

// callCoordinator starts a join if a fetch waits for one, and otherwise a report if that is due.
func (q *queue) callCoordinator(now time.Time) {
	if q.calls.inFlight {
		return
	}

	switch needsJoin := q.needsJoin(now); {
	case needsJoin && now.Before(q.calls.notBefore):
		q.wakeAt(now, q.calls.notBefore)
	case needsJoin:
		q.startCall()
		q.leader.host.Join(q.name, q.takeJoin)
	case q.calls.reportDue && q.group != nil:
		q.report()
	}
}

// report passes on the start offset. Only a committed one will do, because a restore resumes from it.
func (q *queue) report() {
	committed := q.leader.partition.Committed().Find(q.group.ID)
	if committed == nil {
		return
	}

	q.calls.reportDue = false
	q.startCall()
	if q.calls.place.asked && q.group.UnfinishedCount() == 0 {
		q.leader.host.Park(q.name, committed.Position(), q.takePark)
	} else {
		q.leader.host.Report(q.name, committed.Position(), q.takeReport)
	}
}

func (q *queue) startCall() {
	q.calls.started++
	q.calls.inFlight = true
}

// takeJoin, takeReport and takePark take the coordinator's replies, on any goroutine.
func (q *queue) takeJoin(r share.Reported, err error) {
	q.post(func(now time.Time) {
		q.calls.place.returning = r.Parked
		if !q.endCall(now, r.Position, err) {
			return
		}

		q.defaults = r.Defaults
		q.loadSettings(now)
		q.calls.confirmed = q.calls.started
	})
}

func (q *queue) takeReport(p share.Position, err error) { q.takePark(p, false, err) }

func (q *queue) takePark(p share.Position, parked bool, err error) {
	q.post(func(now time.Time) {
		if q.endCall(now, p, err) && parked {
			q.giveWay(now, p)
		}
	})
}

// endCall ends the call in flight, and reports whether the queue has the state for its position.
func (q *queue) endCall(now time.Time, p share.Position, err error) bool {
	q.calls.inFlight = false
	q.calls.place.asked = false
	if err != nil || !q.follow(now, p) || !p.Exists() {
		q.calls.notBefore = now.Add(joinPause)
		return false
	}
	return true
}

// follow gives the queue the coordinator's state ID, and reports whether it could.
func (q *queue) follow(now time.Time, p share.Position) bool {
	l := q.leader
	if q.group == nil && !p.Exists() || q.group != nil && q.group.ID == p.ID {
		return true
	}

	// Frames name a group only by its state ID.
	taken := slices.ContainsFunc(l.queues, func(other *queue) bool { return other.group != nil && other.group.ID == p.ID })
	if taken || q.group == nil && !q.claimPlace(now) || !q.replaceState(now, p) {
		return false
	}

	if !p.Exists() {
		l.logger.Info("share group removed, because its coordinator has no offset for it", "share_group", q.name)
		return true
	}
	l.logger.Info("share group starts at a new offset", "share_group", q.name, "offset", int64(q.group.Position().Start))

	// Retention may have passed the offset while the partition had no state for the group.
	q.finishDeleted()
	return true
}

// replaceState starts anew at a position, or removes the state. It reports whether it could.
func (q *queue) replaceState(now time.Time, p share.Position) bool {
	l := q.leader
	if !q.mayWrite(1 + (len(q.name)+len(p.Deliveries))/changeBytes) {
		return false
	}

	// The changes under the old ID go first, because requests wait for them.
	q.propose()
	if l.closed {
		return false
	}

	q.dropLocks()
	q.group = nil
	q.calls.confirmed = 0

	if p.Exists() {
		// If the log has lost records of the deliveries, new records will reuse their offsets.
		if p.Deliveries.Next() > l.log.HighWatermark || !sharestate.ValidDeliveries(p.Deliveries) {
			l.logger.Warn("the copied state of a share group does not fit the log; finished records may be delivered again",
				"share_group", q.name, "offset", int64(p.Start))
			p.Deliveries = ""
		}
		p.Start = min(p.Start, l.log.HighWatermark)
		q.group = sharestate.NewGroup(q.name, p)
	} else {
		p = share.Position{}
	}

	l.partition.Propose(sharestate.Frame{Group: q.name, Position: p}, func(time.Time) {
		// Failed records among the deliveries get their dead letters only after this commit.
		if p.Deliveries != "" {
			q.post(func(time.Time) { q.letters.due = true })
		}
	})
	if l.closed {
		return false
	}

	q.loadCursors()
	q.fillPool(now)
	return true
}
