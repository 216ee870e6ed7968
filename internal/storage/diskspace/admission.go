package diskspace

import (
	"cmp"
	"math"
	"sync"
)

// floorDivisor is the ratio of the low-water mark to the free space floor. A low-water mark above
// the default does not raise the free space floor: it is meant to stop producers earlier.
const floorDivisor = 4

// allowance is the space for writes that continue below the low-water mark. It counts them as they
// are admitted, because they could use up the free space floor between two checks.
type allowance struct {
	mu    sync.Mutex
	floor int64
	// headroom is the free space above the free space floor, less the bytes claimed since the
	// check before the last one. Those of the earlier interval may not have been written when the
	// space was measured.
	headroom int64
	claimed  int64 // since the last check
}

// measured starts an interval with free bytes of free space.
func (a *allowance) measured(free, floor int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.floor, a.headroom, a.claimed = floor, free-floor-a.claimed, 0
}

// unknown starts an interval in which all claims succeed.
func (a *allowance) unknown() { a.measured(math.MaxInt64, 0) }

// exhaust makes all claims fail until the next check.
func (a *allowance) exhaust() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.headroom = -a.floor
}

// Headroom returns the free bytes above the free space floor. At 0 or less, no new work may start
// that needs Claim. It does no I/O.
func (m *Monitor) Headroom() int64 {
	m.allowance.mu.Lock()
	defer m.allowance.mu.Unlock()
	return m.allowance.headroom
}

// Floor returns the free space floor: the free bytes at which Headroom is 0. It does no I/O.
func (m *Monitor) Floor() int64 {
	m.allowance.mu.Lock()
	defer m.allowance.mu.Unlock()
	return m.allowance.floor
}

// Claim reports whether bytes may be written although the disk may be Full, and counts them as
// used. It grants up to half the free space floor, so that work that has started can finish. It
// does no I/O.
func (m *Monitor) Claim(bytes int64) bool {
	a := &m.allowance
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.headroom-bytes < -a.floor/2 {
		return false
	}
	a.headroom -= bytes
	a.claimed += bytes
	return true
}

// floorOf returns the free space floor of a disk of total bytes.
func (m *Monitor) floorOf(total int64) int64 {
	mark := defaultLowWater(total)
	return min(cmp.Or(m.configuredMark, mark), mark) / floorDivisor
}

// updateFloor renews the allowance. failing means that writes fail whatever the free space says.
func (m *Monitor) updateFloor(free, total int64, failing bool) {
	floor := m.floorOf(total)
	below := free <= floor || m.belowFloor && free < floor+floor/10
	switch {
	case failing:
		m.allowance.measured(0, floor)
	case below:
		m.allowance.measured(min(free, floor), floor)
	default:
		m.allowance.measured(free, floor)
	}
	if below == m.belowFloor {
		return
	}
	m.belowFloor = below
	if below {
		m.cfg.Logger.Error("disk space nearly exhausted; rejecting offset commits and consumer group changes",
			"dir", m.cfg.Dir, "free", free, "floor", floor)
	} else {
		m.cfg.Logger.Info("accepting offset commits and consumer group changes again", "dir", m.cfg.Dir, "free", free, "floor", floor)
	}
}

// BeginWrite reports whether accepted batches of this many bytes may be written. While the disk is
// Full they must leave half the free space floor free, so that they cannot use up a released
// reserve. It then measures the free space, since the last check may predate the filling of the
// disk. After true, call EndWrite when the write has returned.
func (m *Monitor) BeginWrite(bytes int64) bool {
	writing := m.writing.Add(bytes)
	if !m.Full() {
		return true
	}
	free, total, err := m.cfg.FS.Space(m.cfg.Dir)
	if err != nil || free-writing >= m.floorOf(total)/2 {
		return true
	}
	m.writing.Add(-bytes)
	return false
}

// EndWrite ends a write that BeginWrite has allowed.
func (m *Monitor) EndWrite(bytes int64) { m.writing.Add(-bytes) }

// Spend counts bytes that are about to be written without a Claim, and reports whether the disk is
// Full after them. A follower that catches up could otherwise use up the low-water mark between two
// checks. It does no I/O.
func (m *Monitor) Spend(bytes int64) (full bool) {
	if m.spent.Add(bytes) > m.spendable.Load() {
		m.full.Store(true)
	}
	return m.Full()
}

// renewSpending starts an interval with room bytes above the low-water mark. What was spent in the
// last interval may not have been written when they were measured.
func (m *Monitor) renewSpending(room int64) { m.spendable.Store(room - m.spent.Swap(0)) }

// Room returns the bytes that Spend can count before the disk is Full. It does no I/O.
func (m *Monitor) Room() int64 { return m.spendable.Load() - m.spent.Load() }

// Spare reports whether bytes may be used for something that the node can do without, and counts
// them if so. As much again must stay free above the low-water mark. It does no I/O.
func (m *Monitor) Spare(bytes int64) bool {
	return !m.Full() && m.spent.Load()+2*bytes <= m.spendable.Load() && !m.Spend(bytes)
}
