package raftlog

import (
	"cmp"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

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

// Claim returns the sequence that a starting node reports to its peers. Call it before any write.
//
// A start that reaches no peer raises the sequence too, so a directory that was restored from an older
// copy would catch up with what a peer remembers. Claim therefore returns the same sequence until
// Confirm, across restarts. It writes nothing itself: a boot record with the claim precedes the next
// record. Release 0.2.0 ends the claim with the boot record that it writes at each successful start.
func (s *StateFile) Claim() StatePosition {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.table.claim == 0 {
		s.table.claim, s.claimUnwritten = StatePosition(s.durable), true
	}
	return s.table.claim
}

// Confirm ends the claim, and is otherwise SyncAll. No later Claim is below the result, so the peers
// may learn it. After ErrDiskFull the claim may still be on disk, and the call must be repeated.
func (s *StateFile) Confirm() (StatePosition, error) {
	s.mu.Lock()
	if s.err == nil && s.table.claim != 0 {
		s.table.claim, s.claimUnwritten = 0, false
		s.accept(stateRecord{recordType: recordBoot, boot: s.table.boot})
	}
	writeErr := s.writeBuffered()
	s.mu.Unlock()
	durable, err := s.SyncAll()
	return durable, cmp.Or(err, writeErr)
}

// withClaim stores the claim in a boot record, in the bits of its group above stoppedCleanly.
func (t *stateTable) withClaim(r stateRecord) stateRecord {
	r.group |= seglog.GroupID(t.claim << 1)
	return r
}
