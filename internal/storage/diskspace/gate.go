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
