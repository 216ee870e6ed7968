package diskspace

// BeginWrite reports whether accepted batches of this many bytes may be written. While the disk is
// Full they must leave half the floor free, so that they cannot use up a released reserve. It then
// measures the free space, since the last check may predate the filling of the disk. After true,
// call EndWrite when the write has returned.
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
