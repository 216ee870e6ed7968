package raftlog

import (
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Doubt says why a replica may lack entries that it has acknowledged. The zero value means that it
// has them all. A doubt restricts the replica's votes (package raftgroup), and lasts across restarts
// until the replica has caught up with a leader.
type Doubt struct {
	// Unproven is set after a power loss. The marks that say which writes were durable are synced up
	// to 10 s late, so a write of that time that the disk has lost or corrupted looks like one
	// that the power loss interrupted.
	Unproven bool
	// Missing, unless 0, is a committed entry that the replica has acknowledged and lost, as the leader
	// of Term has shown.
	Missing seglog.Index
	Term    batch.Term
}

// stoppedCleanly is set in the group of a boot record that a clean stop has written. Earlier releases
// ignore the group. The record counts only while it is the last one.
const stoppedCleanly seglog.GroupID = 1

func doubtRecord(g seglog.GroupID, replica seglog.ReplicaID, d Doubt) stateRecord {
	return stateRecord{recordType: recordDoubt, group: g, replica: replica, doubt: d}
}

// Doubt returns the replica's recorded doubt. It may wait for the state file.
func (l *Log) Doubt() Doubt {
	recorded, _ := l.cfg.State.Group(l.group)
	return recorded.Doubt
}

// SetDoubt records the replica's doubt within about a second, or when the Writer closes. It does not
// block.
func (w *Writer) SetDoubt(d Doubt) {
	w.flushers.checkpointer.scheduleDoubt(doubtRecord(w.log.group, w.log.cfg.Identity.Replica, d))
}

// doubtAll marks all replicas as Unproven.
func (s *StateFile) doubtAll() error {
	var records []stateRecord
	for _, g := range s.Groups() {
		state, _ := s.Group(g)
		state.Doubt.Unproven = true
		records = append(records, doubtRecord(g, state.Replica, state.Doubt))
	}
	return s.acceptAll(records)
}

// acceptAll writes records, without a sync. They are accepted even on a full disk, and then
// precede the next record.
func (s *StateFile) acceptAll(records []stateRecord) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		if s.err == nil && !s.table.isRedundant(r) {
			s.accept(r)
		}
	}
	return ignoreFull(s.writeBuffered())
}

// BeginRun puts the replicas in doubt if a power loss has ended the previous run, and withdraws the
// record of a clean stop. Call it once, before any replica runs and before FinishRecovery. Until that
// record, which follows these, the next start finds the same power loss. A node without peers needs
// no doubts, since no election depends on its votes.
func (s *StateFile) BeginRun(hasPeers bool) (err error) {
	switch {
	case s.lostPower && hasPeers:
		err = s.doubtAll()
	case s.table.stopped:
		if err = s.Advance(); err == nil {
			_, err = s.SyncAll()
		}
	}
	s.running.Store(true)
	return ignoreFull(err)
}

// endRun records a clean stop, after which the recovery points prove the ends of all logs. Close
// makes it durable.
func (s *StateFile) endRun() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running.Load() && s.err == nil && !s.table.wal.inUse() {
		s.accept(stateRecord{recordType: recordBoot, group: stoppedCleanly, boot: s.table.boot})
	}
}

func ignoreFull(err error) error {
	if errors.Is(err, ErrDiskFull) {
		return nil
	}
	return err
}
