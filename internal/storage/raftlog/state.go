package raftlog

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// ErrNoState means that a directory holds no state file, so no node has used it.
var ErrNoState = errors.New("no state file: no broker has used this directory")

var (
	errStateClosed   = errors.New("state file is closed")
	errStateReadOnly = errors.New("state file is read-only")
)

// minStateRewriteBytes is the size below which a state file is never rewritten.
const minStateRewriteBytes = 1 << 20

// NodeIdentity identifies the owner of a data directory.
type NodeIdentity struct {
	Cluster [16]byte
	Node    uint32 // at least 1
}

// StatePosition is a position in the state file, after everything written by the call that returned
// it. Positions increase, and stay valid when the file is rewritten.
type StatePosition uint64

// StateFile holds the terms, votes, recovery points and replica records of all Raft groups on a
// node. It is a single append-only file, so that the votes of thousands of groups share one
// fdatasync. A Set method writes records, which then survive a process crash, and Sync makes them
// durable. A response that depends on a record must wait for its Sync.
//
// All methods are safe for concurrent use. The first write or sync error is permanent: every later
// write or sync returns it (seglog.ErrSync), because the file's content is unknown until a restart
// reads it back. A full disk is the exception. The call returns ErrDiskFull but its records count
// as accepted, and the next write first completes them with the same bytes at the same position, so
// a partial record is never continued by other data.
//
// Invariants, under mu:
//
//  1. The file holds the records up to sequence written and ends at end. buf holds the later ones,
//     up to nextLink; part of them may already follow end.
//  2. durable <= written, and the records up to durable are on disk.
//  3. table reflects all records in the file and in buf, unless err is set.
//  4. At most one goroutine syncs (syncing), and file is not replaced meanwhile.
type StateFile struct {
	fs   vfs.FS
	dir  string
	boot [16]byte // current boot ID; recorded by FinishRecovery
	// owner is table.identity, for readers that must not wait for mu, which is held across writes.
	owner NodeIdentity
	// unreplayed is set while the WAL of an earlier process awaits ReplayWAL.
	unreplayed atomic.Bool
	previewed  previewedRuns // set by PreviewWAL
	// kept has the groups that may have a file of wal_kept.go. Only a replay changes it.
	kept map[seglog.GroupID]bool
	// lostPower is set if the machine has restarted without a clean stop. running is set by BeginRun.
	lostPower bool
	running   atomic.Bool

	mu         iolock.Mutex
	syncDone   *sync.Cond // broadcast when a sync ends
	table      *stateTable
	file       vfs.File
	name       string
	generation uint64
	end        int64
	written    uint64 // sequence of the last record
	durable    uint64 // sequence up to which records are durable
	sum        uint32 // CRC of the last record
	buf        []byte // accepted records that are not in the file yet
	nextLink   link   // link state after the last record in buf
	// the file is not rewritten below this size, because the last attempt ran out of space
	nextRewriteSize int64
	syncing         bool
	claimUnwritten  bool // see Claim
	// interrupted holds the groups with a record that hit a full disk; see syncInterrupted.
	interrupted map[seglog.GroupID]bool
	err         error
}

// Node returns the owner of the file. It does not wait for the disk.
func (s *StateFile) Node() NodeIdentity { return s.owner }

// Group returns the written state of a Raft group, durable or not. ok is false if there is no
// record: no replica was ever created here, or its tombstone was dropped (see ReleaseTombstone).
func (s *StateFile) Group(g seglog.GroupID) (state GroupState, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state, ok = s.table.groups[g]
	if !ok || !state.created() {
		return GroupState{}, false
	}
	return state, true
}

// Groups returns the IDs for which Group succeeds, in ascending order.
func (s *StateFile) Groups() []seglog.GroupID {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := s.table.groupIDs()
	exists := ids[:0]
	for _, g := range ids {
		if s.table.groups[g].created() {
			exists = append(exists, g)
		}
	}
	return exists
}

// CreateReplica durably records a new replica with the term of its snapshot and no vote. The Raft
// group's files must already be durable. Concurrent calls share their syncs.
func (s *StateFile) CreateReplica(g seglog.GroupID, replica seglog.ReplicaID, term uint64) error {
	return s.record(replicaRecords(g, replica, term)...)
}

func replicaRecords(g seglog.GroupID, replica seglog.ReplicaID, term uint64) []stateRecord {
	invariant.Check(term > 0, "group %d created with term 0", g)
	return []stateRecord{
		{recordType: recordReplica, group: g, replica: replica, life: replicaLive},
		{recordType: recordVote, group: g, term: term},
	}
}

// SetVote writes a Raft group's term and vote, which is a replica ID or 0 for none. It panics if
// the term decreases or a vote changes within a term. Sync the returned position before any message
// that reveals the term or vote leaves the node.
func (s *StateFile) SetVote(g seglog.GroupID, term, vote uint64) (StatePosition, error) {
	return s.append(stateRecord{recordType: recordVote, group: g, term: term, vote: vote})
}

// SetCommit writes a lower bound on a Raft group's commit index. It ignores an index that is not
// above the recorded one.
func (s *StateFile) SetCommit(g seglog.GroupID, index seglog.Index) (StatePosition, error) {
	return s.append(stateRecord{recordType: recordCommit, group: g, index: index})
}

// SetRecoveryPoint writes a Raft group's recovery point, up to which the caller has synced the log.
// It ignores a point that is not above the recorded one. It needs no sync, since an older point is
// still valid.
func (s *StateFile) SetRecoveryPoint(g seglog.GroupID, point seglog.RecoveryPoint) (StatePosition, error) {
	return s.append(recoveryPointRecord(g, point))
}

func recoveryPointRecord(g seglog.GroupID, point seglog.RecoveryPoint) stateRecord {
	return stateRecord{
		recordType: recordRecoveryPoint, group: g, index: point.Index, segment: point.Segment, position: point.Position,
	}
}

// RecordManifest durably records the generation of a replica's manifest, which must be durable. It
// ignores a generation that is not above the recorded one, and a replica that is not live. Release
// 0.1.0 cannot read the record.
func (s *StateFile) RecordManifest(g seglog.GroupID, replica seglog.ReplicaID, generation uint64) error {
	return s.record(stateRecord{recordType: recordManifest, group: g, replica: replica, generation: generation})
}

// pendingIntent returns the group's intent that was started and is not done.
func (s *StateFile) pendingIntent(g seglog.GroupID) (stateRecord, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	active, ok := s.table.intents[g]
	return active.record, ok
}

// record writes records and syncs them.
func (s *StateFile) record(records ...stateRecord) error {
	pos, err := s.append(records...)
	if err != nil {
		return err
	}
	return s.Sync(pos)
}

// finishIntent durably records that the group's pending intent is done; executing it again would
// remove later writes. point is the new recovery point, or zero to keep the recorded one.
func (s *StateFile) finishIntent(g seglog.GroupID, point seglog.RecoveryPoint) error {
	records := []stateRecord{{recordType: recordDone, group: g}}
	if point != (seglog.RecoveryPoint{}) {
		records = append(records, recoveryPointRecord(g, point))
	}
	return s.record(records...)
}

// FinishRecovery records that every log on the node has been opened and synced since the machine
// booted. Until then OpenState reports SameBoot false, so that after a process crash during
// recovery the remaining logs are still treated as written before a machine crash.
func (s *StateFile) FinishRecovery() error {
	return s.record(stateRecord{recordType: recordBoot, boot: s.boot})
}

// Sync returns once everything up to pos is durable. Callers that arrive during a sync share the
// next one.
//
// For example, flushers A and B have written records 7 and 8. A finds no sync running and syncs up
// to 8, the last record written before its fdatasync started. B waits for A and returns without
// syncing. C writes record 9 during A's fdatasync, which may or may not cover it. So C waits for A,
// finds the durable sequence at 8, and syncs next, for itself and all other writers since.
func (s *StateFile) Sync(pos StatePosition) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	invariant.Check(uint64(pos) <= s.written, "sync of the state file beyond its end")
	for s.err == nil && s.durable < uint64(pos) {
		if s.syncing {
			s.syncDone.Wait()
			continue
		}
		s.syncWritten()
	}
	return s.err
}

// syncWritten makes all written records durable. The caller must hold mu, which is released during
// the fdatasync.
func (s *StateFile) syncWritten() {
	if s.mustRewrite() {
		s.rewrite()
		return
	}
	file, written := s.file, s.written
	s.syncing = true
	s.mu.Unlock()
	err := file.SyncData()
	if err == nil {
		writeSyncMark(s.fs, s.dir, written)
	}
	s.mu.Lock()
	s.syncing = false
	if err != nil {
		s.fail("sync", err)
	} else {
		s.durable = written
	}
	s.syncDone.Broadcast()
}

// append adds records to the table and writes them to the file in one write, skipping redundant
// ones. It returns the position after everything written.
func (s *StateFile) append(records ...stateRecord) (StatePosition, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.writeBuffered(); err != nil {
		return 0, err
	}
	for _, r := range records {
		if !s.table.isRedundant(r) {
			s.accept(r)
		}
	}
	if err := s.writeBuffered(); err != nil {
		s.markInterrupted(records)
		return 0, err
	}
	if s.mustRewrite() && !s.syncing {
		s.rewrite()
	}
	return StatePosition(s.written), s.err
}

// accept adds a record to the table and to buf. The caller must hold mu.
func (s *StateFile) accept(r stateRecord) {
	if s.claimUnwritten {
		s.claimUnwritten = false
		s.accept(stateRecord{recordType: recordBoot, boot: s.table.boot})
	}
	if len(s.buf) == 0 {
		s.nextLink = link{sequence: s.written, previous: s.sum}
	}
	switch r.recordType {
	case recordBoot:
		r = s.table.withClaim(r)
	case recordIntent:
		s.checkReplayed()
	case recordDone: // a rewrite of the file changes the sequence
		r.intentSequence = s.table.intents[r.group].sequence
	}
	s.nextLink.sequence, s.nextLink.durable = s.nextLink.sequence+1, s.durable
	// Apply before writing, so that an invalid record never reaches the file.
	if err := s.table.apply(r, s.nextLink.sequence); err != nil {
		invariant.Bug("state file %s: %v", s.name, err)
	}
	s.buf, s.nextLink.previous = appendRecord(s.buf, s.nextLink, r)
}

// markInterrupted records that the table is ahead of the disk for the groups of records. Lower
// bounds do not count. The caller must hold mu.
func (s *StateFile) markInterrupted(records []stateRecord) {
	for _, r := range records {
		if r.recordType == recordRecoveryPoint || r.recordType == recordCommit || r.recordType == recordBoot ||
			r.recordType == recordWAL {
			continue
		}
		if s.interrupted == nil {
			s.interrupted = make(map[seglog.GroupID]bool)
		}
		s.interrupted[r.group] = true
	}
}

// syncInterrupted makes a group's records durable if one of them hit a full disk. A log that is
// opened by the same process must not act on a vote or an intent that a crash would undo.
func (s *StateFile) syncInterrupted(g seglog.GroupID) error {
	s.mu.Lock()
	interrupted := s.interrupted[g]
	s.mu.Unlock()
	if !interrupted {
		return nil
	}
	if err := s.record(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.interrupted, g)
	return nil
}

// writeBuffered writes buf to the file. The caller must hold mu.
func (s *StateFile) writeBuffered() error {
	if s.err != nil || len(s.buf) == 0 {
		return s.err
	}
	err := s.file.WriteVAt([][]byte{s.buf}, s.end)
	if vfs.IsDiskFull(err) {
		return fmt.Errorf("append to state file %s: %w", s.name, asFull(err))
	}
	if err != nil {
		return s.fail("append to", err)
	}
	s.end += int64(len(s.buf))
	s.written, s.sum = s.nextLink.sequence, s.nextLink.previous
	s.buf = s.buf[:0]
	return nil
}

// fail stores the first error and returns it. The caller must hold mu.
func (s *StateFile) fail(verb string, err error) error {
	if s.err == nil {
		s.err = fmt.Errorf("%s state file %s: %w: %w", verb, s.name, seglog.ErrSync, err)
	}
	return s.err
}

// Close syncs and closes the file. Records that a full disk keeps out are lost; they were never
// acknowledged.
func (s *StateFile) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(s.err, errStateReadOnly) {
		return nil
	}
	_ = s.writeBuffered() // a permanent error is in s.err
	for s.syncing || s.err == nil && s.durable < s.written {
		if s.syncing {
			s.syncDone.Wait()
			continue
		}
		s.syncWritten()
	}
	if s.err == nil && s.table.newerRecords && !s.table.wal.inUse() {
		s.rewrite() // so that earlier releases can read the file
		writeSyncMark(s.fs, s.dir, s.durable)
	}
	if errors.Is(s.err, errStateClosed) {
		return s.err
	}
	err := s.err
	s.err = errStateClosed
	if closeErr := s.file.Close(); closeErr != nil {
		err = errors.Join(err, fmt.Errorf("close state file %s: %w", s.name, closeErr))
	}
	return err
}
