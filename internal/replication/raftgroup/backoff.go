package raftgroup

// After resigning, a replica avoids leadership in two degrees. During its whole backoff it declines
// the transfers of a leader that could go on, such as the balancer's, since its own fault may last.
// Only until a successor is seen to work does it also yield in elections and failovers. Old faults
// therefore do not slow the failover from a new one, and a fault that no leader can cure does not
// pass leadership around faster than the backoffs end.

const (
	// The first backoff is minBackoff ticks: 15 s. Each further resignation quadruples it up to
	// maxBackoff, 10 minutes, until the replica has gone maxBackoff without one after its backoff.
	minBackoff = 150
	maxBackoff = 6000
	// provenTicks is how long after its election a leader must still commit to show that its links
	// work. Its first entries are small, and pass where batches do not.
	provenTicks = 5 * electionTicks
)

// backoff returns for how many ticks the replica avoids leadership after its last resignation.
func (h *health) backoff() int {
	if h.resignations == 0 {
		return 0
	}
	return min(minBackoff<<(2*min(h.resignations-1, 3)), maxBackoff)
}

// backingOff reports whether the replica declines transfers that are not urgent.
func (h *health) backingOff() bool { return h.resignedFor < h.backoff() }

// yielding reports whether the replica leaves all leadership to the others.
func (h *health) yielding() bool { return h.unresolved && h.backingOff() }

// tickBackoff advances the backoff, and notes when the last stall is resolved.
func (c *Core) tickBackoff() {
	h := &c.health
	if h.resignations == 0 {
		return
	}
	h.resignedFor++
	if h.resignedFor > h.backoff()+maxBackoff {
		h.resignations = 0
	}
	h.leaderFor++
	if c.leader == 0 || !c.resignation.started.IsZero() {
		h.leaderFor = 0
	}
	replaced := h.stall == DiskStall && c.leader != 0 && c.leader != c.id
	if replaced || h.leaderFor > provenTicks && c.applied > h.appliedAtTick {
		h.unresolved = false
	}
	h.appliedAtTick = c.applied
}
