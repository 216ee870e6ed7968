package txnrules

import (
	"slices"
	"time"
)

// Idle returns the transactional IDs that have had no transaction or other change for expiration,
// sorted. It measures on the monotonic clock, apart from the time before FinishReplay.
func (m *Machine) Idle(now Time, expiration time.Duration) []string {
	var ids []string
	for id, e := range m.entries {
		if e.isFinished() && int64(now-e.idleSince) >= expiration.Milliseconds() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Expire removes the Idle IDs whose last change was at or before cutoff, on which the cluster's
// clocks agree, and returns their number. Being idle protects an ID on a single node, whose cutoff
// steps with its own wall clock. The eviction mark expires in the same way.
func (m *Machine) Expire(now Time, expiration time.Duration, cutoff Timestamp) (expired int) {
	// A clock that was years ahead for a moment must not keep an ID for years.
	wall := m.env.WallClock()
	beforeCutoff := func(at Timestamp, since Time) bool { return min(at, wall-Timestamp(now-since)) <= cutoff }

	for _, id := range m.Idle(now, expiration) {
		if e := m.entries[id]; beforeCutoff(e.changed, e.idleSince) {
			m.forget(e)
			expired++
		}
	}

	markIsIdle := m.mark.exists() && int64(now-m.mark.since) >= expiration.Milliseconds()
	if markIsIdle && beforeCutoff(m.mark.at, m.mark.since) {
		m.setMark(evictionMark{})
	}
	return expired
}

// forget deletes a finished ID from the state and the log.
func (m *Machine) forget(e *entry) {
	if e.last != nil {
		delete(m.byNumber, e.last.number)
	}
	m.remove(e.id)

	// TakeRecords writes a tombstone for an entry that is no longer in the state.
	m.markDirty(e)
}

func (m *Machine) remove(id string) {
	if e := m.entries[id]; e != nil {
		m.discount(e)
		delete(m.entries, id)
	}
}
