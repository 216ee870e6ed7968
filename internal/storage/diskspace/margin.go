package diskspace

import "math"

// The copy margin is 5% of the disk, but at most 4 GiB. A larger one would block even small repairs
// on a large disk that other programs have mostly filled. It is also at most 16 times the low-water
// mark, so that an operator who lowers that mark gives copies more room too.
const marginMax, marginDivisor, marginPerLowWater = 4 << 30, 20, 16

// unknownRoom stands for the room on a disk that cannot be measured. Sums with it do not overflow.
const unknownRoom = math.MaxInt64 / 4

// updateMargin records a measurement of room bytes above the low-water mark.
func (m *Monitor) updateMargin(room, total int64) {
	margin := min(marginMax, total/marginDivisor, marginPerLowWater*min(m.cfg.LowWaterBytes, marginMax))
	m.margin.Store(margin)
	m.copyRoom.Store(room - margin)
}

// CopyRoom returns the bytes that copies of replicas may take, as of the last check. It is negative
// if the free space is within the copy margin of the low-water mark, or the disk is Full. It does no
// I/O.
func (m *Monitor) CopyRoom() int64 {
	if m.Full() {
		return min(m.copyRoom.Load(), -1)
	}
	return m.copyRoom.Load()
}

// Margin returns the size of the copy margin in bytes. It does no I/O.
func (m *Monitor) Margin() int64 { return m.margin.Load() }

// Within reports whether the disk is Full, or less than bytes from it. Unlike CopyRoom, it includes
// what Spend has counted since the last check. It does no I/O.
func (m *Monitor) Within(bytes int64) bool { return m.Full() || m.Room() < bytes }

// SpendAbove counts bytes as Spend does if that leaves at least kept bytes of Room, and reports
// whether it has. Concurrent callers never take more together. It does no I/O.
func (m *Monitor) SpendAbove(bytes, kept int64) bool {
	for {
		spent := m.spent.Load()
		if m.spendable.Load()-spent-bytes < kept {
			return false
		}
		if m.spent.CompareAndSwap(spent, spent+bytes) {
			return true
		}
	}
}
