package raftlog

// Advance writes a record that changes nothing but the file's position, which otherwise stays the
// same while a node stores nothing new.
func (s *StateFile) Advance() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.writeBuffered(); err != nil {
		return err
	}
	s.accept(stateRecord{recordType: recordBoot, boot: s.table.boot})
	return s.writeBuffered()
}

// SyncAll makes all written records durable and returns their position. No later OpenState finds a
// lower one, unless the file is replaced by an older copy. It does no I/O if all is durable.
func (s *StateFile) SyncAll() (StatePosition, error) {
	written := s.position()
	return written, s.Sync(written)
}

// position returns the position after everything written.
func (s *StateFile) position() StatePosition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return StatePosition(s.written)
}
