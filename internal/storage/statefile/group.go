package statefile

import (
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// GroupState is the state file's entry for one Raft group.
type GroupState struct {
	Replica raftid.Replica
	// Live is false once the replica is deleted. The fields below are then zero, and the ID is
	// never reused.
	Live bool
	// Term is the newest Raft term seen, and Vote the replica voted for in it, or 0.
	Term, Vote uint64
	// Commit is a lower bound on the Raft commit index, or 0. It is recorded only where startup
	// needs it.
	Commit raftid.Index
	// RecoveryPoint is a lower bound on what is durable. The zero value means unknown.
	RecoveryPoint seglog.RecoveryPoint
	// Manifest is a lower bound on the generation of the compacted prefix's manifest, or 0. It
	// tells a lost or outdated manifest from a replica that has no prefix.
	Manifest uint64
	Doubt    Doubt
}

// Doubt says why a replica may lack entries that it has acknowledged. The zero value means that it
// has them all. A doubt restricts the replica's votes (package raftgroup), and lasts across
// restarts until the replica has caught up with a leader.
type Doubt struct {
	// Unproven is set after a power loss. The recovery points and the WAL's end mark are synced up
	// to 10 s late, so a write of that time that the disk has lost or corrupted looks like one
	// that the power loss interrupted.
	Unproven bool
	// Missing, unless 0, is a committed entry that the replica has acknowledged and lost, as the
	// leader of Term has shown.
	Missing raftid.Index
	Term    batch.Term
}

// Replica names one replica of a Raft group on this node.
type Replica struct {
	Group raftid.Group
	ID    raftid.Replica
}

// Group returns the written state of a Raft group, durable or not. ok is false if there is no
// record: no replica was ever created here, or its tombstone was dropped (see ReleaseTombstone).
func (f *File) Group(g raftid.Group) (state GroupState, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	state, ok = f.table.groups[g]
	if !ok || !state.created() {
		return GroupState{}, false
	}
	return state, true
}

// Recorded is like Group, but also returns a replica whose creation a crash has interrupted, which
// is live and has term 0. It returns the zero value for an unknown Raft group.
func (f *File) Recorded(g raftid.Group) GroupState {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.table.groups[g]
}

// Groups returns the IDs for which Group succeeds, in ascending order.
func (f *File) Groups() []raftid.Group {
	f.mu.Lock()
	defer f.mu.Unlock()
	ids := f.table.groupIDs()
	exists := ids[:0]
	for _, g := range ids {
		if f.table.groups[g].created() {
			exists = append(exists, g)
		}
	}
	return exists
}

// HasReplica reports whether a group has a replica here that was fully created and is neither being
// deleted nor being set aside.
func (f *File) HasReplica(g raftid.Group) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	state := f.table.groups[g]
	return state.Live && state.created() && !f.table.intents[g].record.intent.EndsReplica()
}

// Undeleted reports whether a group has a live replica here that was fully created and whose
// deletion has not begun. That includes a replica that is being set aside.
func (f *File) Undeleted(g raftid.Group) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	state := f.table.groups[g]
	return state.Live && state.created() && f.table.intents[g].record.intent != IntentDelete
}

// CreateReplica durably records a new replica with the term of its snapshot and no vote. The Raft
// group's files must already be durable. Concurrent calls share their syncs.
func (f *File) CreateReplica(g raftid.Group, replica raftid.Replica, term uint64) error {
	return f.CreateReplicas([]NewReplica{{Replica{g, replica}, term}})
}

// NewReplica is a replica to create, with the term of its snapshot, which is at least 1.
type NewReplica struct {
	Replica
	Term uint64
}

// CreateReplicas is CreateReplica for many replicas, with one write and one sync.
func (f *File) CreateReplicas(replicas []NewReplica) error {
	var records []stateRecord
	for _, r := range replicas {
		invariant.Check(r.Term > 0, "group %d created with term 0", r.Group)
		records = append(records,
			stateRecord{recordType: recordReplica, group: r.Group, replica: r.ID, life: replicaLive},
			stateRecord{recordType: recordVote, group: r.Group, term: r.Term})
	}
	return f.appendAndSync(records...)
}

// DeleteReplicas durably writes the tombstones of replicas whose files are durably gone, with one
// write and one sync. That ends their pending intents.
func (f *File) DeleteReplicas(replicas ...Replica) error {
	var records []stateRecord
	for _, r := range replicas {
		records = append(records, stateRecord{recordType: recordReplica, group: r.Group, replica: r.ID, life: replicaDeleted})
	}
	return f.appendAndSync(records...)
}

// ReleaseTombstone lets the next rewrite of the state file drop a deleted group, from the file and
// from memory. It does nothing unless the group's replica is deleted, and it does not survive a
// restart.
//
// The tombstone is what stops a replica from being created again without its log and its vote. The
// caller must have made sure by other durable means that this group is never created again.
func (f *File) ReleaseTombstone(g raftid.Group) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.table.release(g)
	if !f.table.groups[g].Live {
		delete(f.interrupted, g)
	}
}

// SetVote writes a Raft group's term and vote, which is a replica ID or 0 for none. It panics if
// the term decreases or a vote changes within a term. Sync the returned position before any message
// that reveals the term or vote leaves the node.
func (f *File) SetVote(g raftid.Group, term, vote uint64) (Position, error) {
	return f.append(stateRecord{recordType: recordVote, group: g, term: term, vote: vote})
}

// SetCommit writes a lower bound on a Raft group's commit index. It ignores an index that is not
// above the recorded one.
func (f *File) SetCommit(g raftid.Group, index raftid.Index) (Position, error) {
	return f.append(stateRecord{recordType: recordCommit, group: g, index: index})
}

// SetRecoveryPoint writes a Raft group's recovery point, up to which the caller has synced the log.
// It ignores a point that is not above the recorded one. It needs no sync, since an older point is
// still valid.
func (f *File) SetRecoveryPoint(g raftid.Group, point seglog.RecoveryPoint) (Position, error) {
	return f.append(recoveryPointRecord(g, point))
}

func recoveryPointRecord(g raftid.Group, point seglog.RecoveryPoint) stateRecord {
	return stateRecord{
		recordType: recordRecoveryPoint, group: g, index: point.Index, segment: point.Segment, position: point.Position,
	}
}

// RecordManifest durably records the generation of a replica's manifest, which must be durable. It
// ignores a generation that is not above the recorded one, and a replica that is not live.
func (f *File) RecordManifest(g raftid.Group, replica raftid.Replica, generation uint64) error {
	return f.appendAndSync(stateRecord{recordType: recordManifest, group: g, replica: replica, generation: generation})
}

// DoubtChange is the new doubt of a replica. It is ignored unless that replica is live.
type DoubtChange struct {
	Replica
	Doubt Doubt
}

// SetDoubtsAndCommits writes doubts in order, and then commit indexes as SetCommit does, in one
// write. A full disk is not an error: the records then precede the next one that is written.
func (f *File) SetDoubtsAndCommits(doubts []DoubtChange, commits map[raftid.Group]raftid.Index) error {
	var records []stateRecord
	for _, d := range doubts {
		records = append(records, doubtRecord(d.Group, d.ID, d.Doubt))
	}
	for _, g := range slices.Sorted(maps.Keys(commits)) {
		records = append(records, stateRecord{recordType: recordCommit, group: g, index: commits[g]})
	}
	return f.acceptAll(records)
}

func doubtRecord(g raftid.Group, replica raftid.Replica, d Doubt) stateRecord {
	return stateRecord{recordType: recordDoubt, group: g, replica: replica, doubt: d}
}
