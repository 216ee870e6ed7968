package raftgroup

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// storedState is what the log writer has been sent. It spares the writer the storage messages that
// follow every commit: the commit index is stored only when it passes a membership entry.
type storedState struct {
	term, vote uint64
	commit     seglog.Index
	// membership is at or above the index of every membership entry after the loaded snapshot.
	membership seglog.Index
}

// needs reports whether the log writer needs a MsgStorageAppend. It must be called with each, in
// order.
func (s *storedState) needs(m *pb.Message) bool {
	for _, e := range m.GetEntries() {
		if e.GetType() != pb.EntryNormal {
			s.membership = max(s.membership, seglog.Index(e.GetIndex()))
		}
	}
	if m.GetTerm() == 0 { // no hard state
		return true
	}
	// Within a term, a MsgStorageAppendResp without new entries repeats the previous one.
	responds := slices.ContainsFunc(m.GetResponses(), func(r *pb.Message) bool { return r.GetType() != pb.MsgStorageAppendResp })
	if len(m.GetEntries()) == 0 && m.GetSnapshot() == nil && !responds &&
		m.GetTerm() == s.term && m.GetVote() == s.vote && s.commit >= s.membership {
		return false
	}
	s.term, s.vote, s.commit = m.GetTerm(), m.GetVote(), seglog.Index(m.GetCommit())
	return true
}
