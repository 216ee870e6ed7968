package raftlog

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// The commit of a membership entry is recorded before any response, and at a start all membership
// entries but the last count as committed. Raft takes its configuration from the entries that it
// knows to be committed, and a restart forgets the commit index. Without these two rules a replica
// would return to the membership of its snapshot: one that has grown from a single voter would
// elect itself.

// LastMembershipEntry returns the index of the last membership entry that followed LoadedSnapshot
// when the log was opened, or 0.
func (l *Log) LastMembershipEntry() raftid.Index {
	if len(l.membershipEntries) == 0 {
		return 0
	}
	return l.membershipEntries[len(l.membershipEntries)-1]
}

// initialCommit returns the commit index that Raft starts with. A leader proposes a membership
// entry only after it has applied the previous one, so all but the last are committed, even if a
// crash came before their record.
func (l *Log) initialCommit(recorded raftid.Index) raftid.Index {
	commit := max(l.snap.Index, recorded)
	if n := len(l.membershipEntries); n > 1 {
		commit = max(commit, l.membershipEntries[n-2])
	}
	return commit
}

// CommitAtOpen returns the commit index that Raft starts with.
func (l *Log) CommitAtOpen() raftid.Index { return raftid.Index(l.hard.GetCommit()) }

// commitTracker tracks the membership entries whose commit a Writer has yet to record.
type commitTracker struct {
	unrecorded []raftid.Index // ascending
	commit     raftid.Index   // the newest in any storage message
}

func newCommitTracker(l *Log) commitTracker {
	r := commitTracker{commit: l.CommitAtOpen()}
	if len(l.membershipEntries) > 0 {
		recorded, _ := l.cfg.State.Group(l.group)
		isRecorded := func(i raftid.Index) bool { return i <= recorded.Commit }
		r.unrecorded = slices.DeleteFunc(slices.Clone(l.membershipEntries), isRecorded)
	}
	return r
}

// observe must be called with each storage message, in order.
func (r *commitTracker) observe(m *pb.Message) {
	r.commit = max(r.commit, raftid.Index(m.GetCommit()))
	if m.GetSnapshot() != nil {
		r.unrecorded = nil
	}

	for i, e := range m.GetEntries() {
		index := raftid.Index(e.GetIndex())
		if i == 0 { // it may truncate the log
			r.unrecorded = slices.DeleteFunc(r.unrecorded, func(old raftid.Index) bool { return old >= index })
		}
		if e.GetType() != pb.EntryNormal {
			r.unrecorded = append(r.unrecorded, index)
		}
	}
}

// due returns how many of the unrecorded entries are committed.
func (r *commitTracker) due() int {
	committed, _ := slices.BinarySearch(r.unrecorded, r.commit+1)
	return committed
}

// recordCommit durably records the commit of the newest committed membership entry, unless that is
// done already. The entries of the flush must be durable.
func (w *Writer) recordCommit() error {
	r := &w.commits
	committed := r.due()
	if committed == 0 {
		return nil
	}

	position, err := w.flushers.state.SetCommit(w.log.group, r.unrecorded[committed-1])
	if err == nil {
		err = w.flushers.state.Sync(position)
	}
	if err == nil {
		r.unrecorded = r.unrecorded[committed:]
	}
	return err
}
