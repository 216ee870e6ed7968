package consumer

import (
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// progress is how far a member has come towards its target. The member holds the partitions in
// assigned and revoking.
type progress struct {
	epoch Epoch
	// previous is the epoch that the member still has if it missed the last response.
	previous Epoch
	assigned assignment // what the member was told to own
	revoking assignment // what it was told to give up, and has not confirmed
	// unreleased is set while others hold partitions of its target.
	unreleased bool
}

// isSettled reports whether the member has reached its target.
func (m *member) isSettled() bool {
	return m.epoch == m.group.assignmentEpoch && len(m.revoking) == 0 && !m.unreleased
}

// setProgress changes the member's progress in memory.
func (m *member) setProgress(next progress) {
	gr := m.group
	if m.isSettled() {
		gr.settled--
	}
	before, after := slices.Concat(m.assigned, m.revoking), slices.Concat(next.assigned, next.revoking)
	for _, p := range before {
		delete(gr.holders, p.byName())
	}
	for _, p := range after {
		invariant.Check(gr.holders[p.byName()] == nil, "two members hold one partition")
		gr.holders[p.byName()] = m
	}
	gr.account(0, heldBytes*(len(after)-len(before)))
	m.progress = next
	m.assignedDigest = next.assigned.digest()
	if m.isSettled() {
		gr.settled++
	}
}

// wants reports whether the member should end up with p. The subscription counts too, because the
// target may be older.
func (m *member) wants(p partition) bool { return m.target.has(p) && m.subscribes(p) }

// reconcile moves the member one step towards its target and reports whether assigned has changed.
// owns tells which partitions the member may still own.
//
// A member first revokes, at its old epoch, so that it can still commit. It then takes the
// assignment epoch and every partition of its target that nobody holds.
//
// Suppose that A has partitions 0 and 1 at epoch 2 when B joins, and that the new targets give
// partition 1 to B. B gets epoch 3 but no partition, because both would otherwise process the same
// records. A's next heartbeat tells it to keep only partition 0, still at epoch 2. When A reports
// that it owns only that one, it gets epoch 3, and B's next heartbeat returns partition 1.
func (m *member) reconcile(owns func(partition) bool) (changed bool) {
	if m.epoch <= JoinEpoch { // a new member, or a new instance of a static one
		owns = func(partition) bool { return false }
	}
	if slices.ContainsFunc(m.revoking, owns) {
		return false
	}
	keep, revoke := m.assigned.split(m.wants)
	// A request from before a revocation must not confirm it, so the previous epoch ends here.
	next := progress{epoch: m.epoch, previous: m.epoch, assigned: keep, revoking: revoke}
	if !slices.ContainsFunc(revoke, owns) {
		next = m.advance(keep)
	}
	changed = !slices.Equal(m.assigned, next.assigned)
	if changed || next.epoch != m.epoch || next.unreleased != m.unreleased || len(m.revoking) > 0 {
		m.setProgress(next)
		m.writeProgress()
		m.group.reportEnd()
	}
	return changed
}

// advance returns the progress of a member that owns only keep.
func (m *member) advance(keep assignment) progress {
	gr := m.group
	next := progress{epoch: gr.assignmentEpoch, previous: m.previous}
	if next.epoch != m.epoch {
		next.previous = m.epoch
	}
	for _, p := range m.target {
		holder := gr.holders[p.byName()]
		kept, isKept := keep.find(p.byName())
		switch {
		case isKept:
			next.assigned = append(next.assigned, kept)
		case !m.subscribes(p):
		case holder == nil || holder == m:
			p.since = next.epoch
			next.assigned = append(next.assigned, p)
		default:
			next.unreleased = true
		}
	}
	return next
}

// isWaiting reports whether another member holds a partition of m's target.
func (m *member) isWaiting() bool {
	return slices.ContainsFunc(m.target, func(p partition) bool {
		holder := m.group.holders[p.byName()]
		return holder != nil && holder != m && m.subscribes(p)
	})
}
