package statefile

import (
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// stateTable is the state that the records of a state file add up to. Writing and recovery both use
// apply, so a record that recovery would reject is never written.
//
// apply maintains these invariants:
//
//  1. The first record is the only node record.
//  2. Terms never decrease, and a vote never changes within a term.
//  3. The commit index and recovery point of a live replica never decrease, except that a truncate
//     or discard intent lowers them and an install intent sets the recovery point.
//  4. A group's replica IDs increase: a deleted replica is never live again.
//  5. A group has at most one pending intent, and only while its replica is live. An intent that
//     ends the replica replaces any other.
//  6. A replica's manifest generation never decreases.
//  7. live is the size in bytes of the table when rewritten, without wal.
type stateTable struct {
	identity NodeIdentity
	boot     [16]byte
	groups   map[raftid.Group]GroupState
	intents  map[raftid.Group]activeIntent
	// released are the groups whose tombstones a rewrite drops; see File.ReleaseTombstone.
	released map[raftid.Group]bool
	live     int64
	wal      walState
	// stopped is set if the last record is that of a clean stop.
	stopped bool
	claim   Position // see File.Claim; 0 if there is none
}

// activeIntent is an intent that was started and is not done.
type activeIntent struct {
	record   stateRecord
	sequence uint64 // of the record
}

func newStateTable() *stateTable {
	return &stateTable{
		groups:   map[raftid.Group]GroupState{},
		intents:  map[raftid.Group]activeIntent{},
		released: map[raftid.Group]bool{},
		wal:      walState{voided: map[raftid.Group]wal.Sequence{}},
	}
}

// isRedundant reports whether a record would change nothing. Recovery points, commit indexes and
// manifest generations are lower bounds, so a lower one is redundant. So is a recovery point or
// generation for a deleted replica, even if its tombstone was dropped.
func (t *stateTable) isRedundant(r stateRecord) bool {
	s, known := t.groups[r.group]
	switch r.recordType {
	case recordBoot:
		return t.boot == r.boot
	case recordReplica:
		return r.life == replicaDeleted && known && s == GroupState{Replica: r.replica}
	case recordVote:
		return s.Live && s.Term == r.term && s.Vote == r.vote
	case recordCommit:
		return s.Live && r.index <= s.Commit
	case recordRecoveryPoint:
		return !s.Live || r.index <= s.RecoveryPoint.Index
	case recordManifest:
		return !s.Live || s.Replica != r.replica || r.generation <= s.Manifest
	case recordDoubt:
		return !s.Live || s.Replica != r.replica || s.Doubt == r.doubt
	case recordIntent:
		return t.intents[r.group].record == r
	case recordDone:
		_, pending := t.intents[r.group]
		return !pending
	case recordWAL:
		return t.wal.layout == r.wal
	}
	return false
}

// apply applies the record with the given sequence. On error the groups are unchanged.
func (t *stateTable) apply(r stateRecord, sequence uint64) error {
	t.stopped = r.recordType == recordBoot && r.group&stoppedCleanly != 0

	switch r.recordType {
	case recordNode:
		return t.applyNode(r)
	case recordBoot:
		t.boot = r.boot
		t.claim = Position(r.group >> 1) // see withClaim
		return nil
	case recordWAL:
		return t.wal.applyLayout(r.wal)
	case recordVoid:
		if !t.groups[r.group].Live {
			return fmt.Errorf("group %d: fence for a replica that is not live", r.group)
		}
		return t.wal.applyVoid(r.group, r.voidUpTo)
	case recordIntent:
		return t.applyIntent(r, sequence)
	case recordDone:
		if active, ok := t.intents[r.group]; !ok || active.sequence != r.intentSequence {
			return fmt.Errorf("group %d: done record for intent %d, which is not pending", r.group, r.intentSequence)
		}
		t.endIntent(r.group)
		return nil
	}

	// All other records change the state of one group.
	old, known := t.groups[r.group]
	state, err := old.after(r, known)
	if err != nil {
		return fmt.Errorf("group %d: %w", r.group, err)
	}
	t.set(r.group, state)

	if !state.Live {
		t.endIntent(r.group)
		delete(t.wal.voided, r.group)
	}
	return nil
}

// set replaces the state of a group.
func (t *stateTable) set(g raftid.Group, state GroupState) {
	if old, known := t.groups[g]; known && !t.released[g] {
		t.live -= old.size()
	}
	delete(t.released, g)
	t.live += state.size()
	t.groups[g] = state
}

// release excludes a group's tombstone from the live records.
func (t *stateTable) release(g raftid.Group) {
	if state, known := t.groups[g]; known && !state.Live && !t.released[g] {
		t.released[g] = true
		t.live -= state.size()
	}
}

// endIntent removes the group's pending intent, if any.
func (t *stateTable) endIntent(g raftid.Group) {
	if _, active := t.intents[g]; active {
		t.live -= recordSize(recordIntent)
		delete(t.intents, g)
	}
}

func (t *stateTable) applyNode(r stateRecord) error {
	if t.live != 0 {
		return fmt.Errorf("node record is not the first record")
	}
	if r.oldestReader > stateFormat {
		return &newerError{fmt.Sprintf("format %d needs a reader of format %d or later, this version reads up to %d",
			r.format, r.oldestReader, stateFormat)}
	}
	if r.oldestReader == 0 || r.oldestReader > r.format || r.identity.Node == 0 {
		return fmt.Errorf("invalid node record: format %d, oldest reader %d, node %d",
			r.format, r.oldestReader, r.identity.Node)
	}

	t.identity = r.identity
	t.live = recordSize(recordNode) + recordSize(recordBoot)
	return nil
}

// applyIntent lowers the recovery point and commit index at once, because the intent removes
// entries that they may cover.
func (t *stateTable) applyIntent(r stateRecord, sequence uint64) error {
	state, ok := t.groups[r.group]
	if !ok || !state.Live {
		return fmt.Errorf("group %d: intent for a replica that is not live", r.group)
	}
	active, pending := t.intents[r.group]
	if pending && !r.intent.EndsReplica() {
		return fmt.Errorf("group %d: intent %d while intent %d is pending", r.group, sequence, active.sequence)
	}

	switch r.intent {
	case IntentTruncate, IntentDiscard:
		if r.index < 2 {
			return fmt.Errorf("group %d: intent to truncate at invalid index %d", r.group, r.index)
		}

		// The end position of the last kept entry is unknown, and an empty recovery point is always
		// valid. A point taken just after a roll names a kept entry but a segment that may be
		// removed.
		if state.RecoveryPoint.Index >= r.index || state.RecoveryPoint.Segment >= r.index {
			state.RecoveryPoint = seglog.RecoveryPoint{}
		}
		state.Commit = min(state.Commit, r.index-1)
		t.set(r.group, state)

	case IntentInstall:
		if r.index < 1 || r.index+1 == 0 {
			return fmt.Errorf("group %d: intent to install a snapshot at invalid index %d", r.group, r.index)
		}

		// By the time the intent is done, the log is one segment with only its header.
		state.RecoveryPoint = seglog.RecoveryPoint{Index: r.index, Segment: r.index + 1, Position: seglog.HeaderBytes}
		t.set(r.group, state)

	case IntentDelete, IntentForce, IntentSetAside:
	default:
		return &newerError{fmt.Sprintf("group %d: unknown intent %d", r.group, r.intent)}
	}

	t.endIntent(r.group)
	t.intents[r.group] = activeIntent{record: r, sequence: sequence}
	t.live += recordSize(recordIntent)
	return nil
}

// after returns the state after a record for this group. known is false for its first record.
func (s GroupState) after(r stateRecord, known bool) (GroupState, error) {
	if r.recordType == recordReplica {
		return s.afterReplica(r, known)
	}
	if !s.Live {
		return s, fmt.Errorf("record type %d for a replica that is not live", r.recordType)
	}

	switch r.recordType {
	case recordVote:
		if r.term < s.Term || r.term == 0 {
			return s, fmt.Errorf("term decreases from %d to %d", s.Term, r.term)
		}
		if r.term == s.Term && s.Vote != 0 && r.vote != s.Vote {
			return s, fmt.Errorf("vote in term %d changes from %d to %d", s.Term, s.Vote, r.vote)
		}
		s.Term = r.term
		s.Vote = r.vote
	case recordCommit:
		if r.index <= s.Commit {
			return s, fmt.Errorf("commit index decreases from %d to %d", s.Commit, r.index)
		}
		s.Commit = r.index
	case recordRecoveryPoint:
		if r.index <= s.RecoveryPoint.Index {
			return s, fmt.Errorf("recovery point decreases from %d to %d", s.RecoveryPoint.Index, r.index)
		}
		s.RecoveryPoint = seglog.RecoveryPoint{Index: r.index, Segment: r.segment, Position: r.position}
	case recordManifest:
		if r.replica != s.Replica || r.generation <= s.Manifest {
			return s, fmt.Errorf("manifest generation %d of replica %d follows %d of replica %d",
				r.generation, r.replica, s.Manifest, s.Replica)
		}
		s.Manifest = r.generation
	case recordDoubt:
		if r.replica != s.Replica {
			return s, fmt.Errorf("doubt about replica %d while replica %d is recorded", r.replica, s.Replica)
		}
		s.Doubt = r.doubt
	}
	return s, nil
}

func (s GroupState) afterReplica(r stateRecord, known bool) (GroupState, error) {
	switch {
	case r.replica == 0:
		return s, fmt.Errorf("replica ID is 0")
	case r.life == replicaLive && !known:
		return GroupState{Replica: r.replica, Live: true}, nil
	case r.life == replicaLive && !s.created() && r.replica >= s.Replica:
		// A crash has interrupted the creation, so the replica has never voted.
		return GroupState{Replica: r.replica, Live: true}, nil
	case r.life == replicaLive && !s.Live && r.replica > s.Replica:
		// A deleted replica has lost its vote and its log, so its ID is never used again.
		return GroupState{Replica: r.replica, Live: true}, nil
	case r.life == replicaDeleted && (!known || s.Live && r.replica == s.Replica):
		return GroupState{Replica: r.replica}, nil
	}
	return s, fmt.Errorf("replica %d cannot enter state %d while replica %d (live: %t) is recorded",
		r.replica, r.life, s.Replica, s.Live)
}

// size returns the size in bytes of the records that encode s.
func (s GroupState) size() int64 {
	size := recordSize(recordReplica)
	if s.Term != 0 {
		size += recordSize(recordVote)
	}
	if s.Commit != 0 {
		size += recordSize(recordCommit)
	}
	if s.RecoveryPoint.Index != 0 {
		size += recordSize(recordRecoveryPoint)
	}
	if s.Manifest != 0 {
		size += recordSize(recordManifest)
	}
	if s.Doubt != (Doubt{}) {
		size += recordSize(recordDoubt)
	}
	return size
}

// created reports whether the replica's creation is complete. A crash can leave the replica record
// without the first vote record; the replica was then never used, and is created again.
func (s GroupState) created() bool { return !s.Live || s.Term != 0 }

// groupIDs returns all groups in ascending order, including incompletely created ones.
func (t *stateTable) groupIDs() []raftid.Group {
	return slices.Sorted(maps.Keys(t.groups))
}

// records returns the shortest list of records that adds up to the table, without released
// tombstones.
func (t *stateTable) records() []stateRecord {
	list := []stateRecord{
		{recordType: recordNode, format: stateFormat, oldestReader: stateFormat, identity: t.identity},
		t.withClaim(stateRecord{recordType: recordBoot, boot: t.boot}),
	}

	for _, g := range t.groupIDs() {
		if t.released[g] {
			continue
		}

		s := t.groups[g]
		life := replicaDeleted
		if s.Live {
			life = replicaLive
		}
		list = append(list, stateRecord{recordType: recordReplica, group: g, replica: s.Replica, life: life})

		if s.Term != 0 {
			list = append(list, stateRecord{recordType: recordVote, group: g, term: s.Term, vote: s.Vote})
		}
		if s.Commit != 0 {
			list = append(list, stateRecord{recordType: recordCommit, group: g, index: s.Commit})
		}
		if m := s.RecoveryPoint; m.Index != 0 {
			list = append(list, recoveryPointRecord(g, m))
		}
		if s.Manifest != 0 {
			manifest := stateRecord{recordType: recordManifest, group: g, replica: s.Replica, generation: s.Manifest}
			list = append(list, manifest)
		}
		if s.Doubt != (Doubt{}) {
			list = append(list, doubtRecord(g, s.Replica, s.Doubt))
		}
		if active, ok := t.intents[g]; ok {
			list = append(list, active.record)
		}
	}
	list = append(list, t.wal.records()...)

	// The record of a clean stop counts only as the last one.
	if t.stopped {
		list = append(list, t.withClaim(stateRecord{recordType: recordBoot, group: stoppedCleanly, boot: t.boot}))
	}
	return list
}
