package sharequeue

import "github.com/oncemq/oncemq/internal/kafka/share"

// Two limits stop a queue from starting new records. Settings.MaxLocks counts the records that are being
// worked on: the locked ones, those about to be, and those that await a dead letter. Records that have
// failed count only toward the much higher share.UnfinishedMax and the node's Budget, so an outage does
// not stop the others.

// freeLocks returns how many more records may be locked, which can be negative.
func (q *queue) freeLocks() int64 { return q.settings.MaxLocks - q.locks.Offsets() }

// room returns how many more records the state may list, which can be negative.
func (q *queue) room() int64 {
	if q.settings.Ordered != q.group.Secret.Exists() {
		return 0
	}

	return min(q.freeLocks()-q.pool.fresh.Offsets()-q.group.AwaitingDeadLetters(), q.unfinishedRoom(q.settings))
}

// unfinishedRoom returns what the limits on unfinished records leave to the group.
func (q *queue) unfinishedRoom(s share.Settings) int64 {
	onNode := max(q.leader.budget.unfinished.Load()+q.charged, 0)
	return min(s.MaxLocks+onNode, share.UnfinishedMax) - q.group.UnfinishedCount()
}

// beyondLocks returns how many of the group's unfinished records count toward the node's Budget.
func (q *queue) beyondLocks(s share.Settings) int64 {
	if q.group == nil {
		return 0
	}
	return max(q.group.UnfinishedCount()-s.MaxLocks, 0)
}

// charge sets the number of records for which the queue takes room from the Budget.
func (q *queue) charge(records int64) {
	if records != q.charged {
		q.leader.budget.unfinished.Add(q.charged - records)
		q.charged = records
	}
}

// stop returns why the queue starts no new records. Locks are no such reason, because they expire.
func (q *queue) stop() share.Stop {
	// The queue may not have taken part in a step since its settings have changed.
	l := q.leader
	s := l.host.Settings(q.name, q.defaults)

	switch {
	case s.Paused:
		return share.Paused
	case q.group == nil:
		return share.Flowing
	case q.cursors != nil && q.cursors.undecodable.Next > l.log.Start:
		return share.Undecodable
	case l.records(share.Range{First: max(q.group.Next, l.log.Start), Next: l.log.HighWatermark}) == 0:
		return share.Flowing
	case s.Ordered != q.group.Secret.Exists() && q.group.UnfinishedCount() > 0:
		return share.OrderChanging
	case q.group.AwaitingDeadLetters() >= s.MaxLocks:
		return share.DeadLetterLimit
	case q.unfinishedRoom(s) <= 0 && q.group.UnfinishedCount() > q.locks.Offsets():
		return share.UnfinishedLimit
	}
	return share.Flowing
}
