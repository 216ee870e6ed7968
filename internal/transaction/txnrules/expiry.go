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
		if e.ongoing == nil && !e.lacksMarkers() && int64(now-e.idleSince) >= expiration.Milliseconds() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Expire removes the Idle IDs whose last change was at or before cutoff, on which the cluster's
// clocks agree, and returns their number. Being idle protects an ID on a single node, whose cutoff
// steps with its own wall clock.
func (m *Machine) Expire(now Time, expiration time.Duration, cutoff Timestamp) (expired int) {
	wall := m.env.WallClock()
	for _, id := range m.Idle(now, expiration) {
		// A clock that was years ahead for a moment must not keep an ID for years.
		e := m.entries[id]
		if min(e.changed, wall-Timestamp(now-e.idleSince)) > cutoff {
			continue
		}
		if e.last != nil {
			delete(m.byNumber, e.last.number)
		}
		m.remove(id)
		m.markDirty(e)
		expired++
	}
	return expired
}

func (m *Machine) remove(id string) {
	if e := m.entries[id]; e != nil {
		m.bytes -= e.bytes
		delete(m.entries, id)
	}
}
