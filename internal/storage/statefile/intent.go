package statefile

import (
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Intent announces a change of a Raft group's files that takes several steps. A crash between two
// steps leaves files that look corrupt, so the intent is durable before the first step, and the
// next start repeats the change.
//
// For example, a follower must remove the entries from 90 on, while its recovery point says that
// the log is durable up to 120. It calls Begin with IntentTruncate and index 90, which also clears
// that recovery point. It then shortens its segments and calls Finish with the new end. After a
// crash in between, Pending returns the intent. Finish must precede the next append, or a
// repetition would remove the new entry 90.
type Intent struct {
	Kind  IntentKind
	Index raftid.Index
	// Term is a Raft term, except that IntentDiscard stores the log start offset here.
	Term uint64
}

// IntentKind is the change that an Intent announces.
type IntentKind uint8

// The kinds of intents. Their numbers are stored.
const (
	IntentTruncate IntentKind = 1 // remove the entries from index on
	IntentInstall  IntentKind = 2 // replace the log with the snapshot at index and term
	IntentDelete   IntentKind = 3 // remove all files; ended by the replica's tombstone
	IntentDiscard  IntentKind = 4 // quarantine the corrupt entries from index on
	IntentForce    IntentKind = 5 // make the replica the only member, in a new term
	IntentSetAside IntentKind = 6 // move all files to another directory; ended by the replica's tombstone
)

// EndsReplica reports whether the replica never opens again once the intent is durable.
func (i IntentKind) EndsReplica() bool { return i == IntentDelete || i == IntentSetAside }

// Begin durably records an intent for live replicas, with one write and one sync. All earlier
// records become durable too, even if there are no groups. Repeating a pending intent adds no
// record. Begin panics if a different one is pending, unless the new one ends the replica.
func (f *File) Begin(intent Intent, groups ...raftid.Group) error {
	var records []stateRecord
	for _, g := range groups {
		records = append(records, stateRecord{recordType: recordIntent, group: g, intent: intent.Kind, index: intent.Index, term: intent.Term})
	}
	return f.appendAndSync(records...)
}

// Pending returns the Raft group's intent that has begun and is not finished, if there is one.
func (f *File) Pending(g raftid.Group) (Intent, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	active, ok := f.table.intents[g]
	return Intent{Kind: active.record.intent, Index: active.record.index, Term: active.record.term}, ok
}

// Finish durably records that the group's pending intent is done; executing it again would
// remove later writes. point is the new recovery point, or zero to keep the recorded one.
func (f *File) Finish(g raftid.Group, point seglog.RecoveryPoint) error {
	records := []stateRecord{{recordType: recordDone, group: g}}
	if point != (seglog.RecoveryPoint{}) {
		records = append(records, recoveryPointRecord(g, point))
	}
	return f.appendAndSync(records...)
}

// FinishDiscard is Finish for IntentDiscard. It writes the new recovery point first, so that a torn
// write never ends the intent without it.
func (f *File) FinishDiscard(g raftid.Group, end seglog.RecoveryPoint) error {
	return f.appendAndSync(recoveryPointRecord(g, end), stateRecord{recordType: recordDone, group: g})
}

// FinishForce is Finish for IntentForce. The same write first records that the log is durable and
// committed up to its end.
func (f *File) FinishForce(g raftid.Group, end seglog.RecoveryPoint) error {
	commit := stateRecord{recordType: recordCommit, group: g, index: end.Index}
	return f.appendAndSync(recoveryPointRecord(g, end), commit, stateRecord{recordType: recordDone, group: g})
}
