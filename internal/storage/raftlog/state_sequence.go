package raftlog

// Advance writes a record that changes nothing but the file's position, which otherwise stays the
// same while a node stores nothing new.
func (s *StateFile) Advance() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.writeBuffered(); err != nil {
		return err
	}
	s.nextLink = link{sequence: s.written + 1, durable: s.durable, previous: s.sum}
	s.buf, s.nextLink.previous = appendRecord(s.buf, s.nextLink, stateRecord{recordType: recordBoot, boot: s.table.boot})
	return s.writeBuffered()
}

// SyncAll makes all written records durable and returns their position. No later OpenState finds a
// lower one, unless the file is replaced by an older copy. It does no I/O if all is durable.
func (s *StateFile) SyncAll() (StatePosition, error) {
	s.mu.Lock()
	written := StatePosition(s.written)
	s.mu.Unlock()
	return written, s.Sync(written)
}
