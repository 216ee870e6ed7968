package raftgroup

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
)

// ErrContradicted takes a replica offline whose leader was elected without entries that the replica
// knows to be committed. That takes a voter which has lost them unnoticed, as one on a restored data
// directory has. Raft would acknowledge the leader's entries without storing them, and only an
// operator can choose between the two histories.
var ErrContradicted = errors.New("leader's log contradicts committed entries")

// checkCommitted fails if a valid message shows that the leader has replaced an entry that is both
// committed and stored here.
func (c *Core) checkCommitted(m *pb.Message) error {
	committed := uint64(max(c.applied, c.log.CommitAtOpen()))
	if m.GetType() != pb.MsgApp || m.GetIndex() > committed || m.GetTerm() < uint64(c.term) || IsFilePart(m) {
		return nil
	}
	index, term := m.GetIndex(), m.GetLogTerm()
	if overlap := min(uint64(len(m.GetEntries())), committed-index); overlap > 0 {
		index, term = index+overlap, m.GetEntries()[overlap-1].GetTerm()
	}
	own := uint64(c.appliedTerm)
	if index != uint64(c.applied) {
		own, _ = c.log.Term(index) // 0 if the entry is deleted or unreadable
	}
	if own != term && own != 0 && term != 0 {
		return fmt.Errorf("%w: entry %d has term %d here and %d on node %d; was a node restored from a copy? To keep the records here, "+
			"stop that node and node %[5]d, restart this one, and give those two as --lost to `oncemq cluster recover`; "+
			"to keep the leader's, give that node and this one", ErrContradicted, index, own, term, nodeOf(m.GetFrom()))
	}
	return nil
}

// recordCommit has the last applied index written to the state file, so that checkCommitted protects
// those entries after a restart too. The only member has no leader to contradict it. Its recorded
// index stays at the last membership entry, which proves to accept-loss that it has remained alone.
func (l *Loop[S]) recordCommit() {
	if c := l.core; c.applied > l.recordedCommit && !c.members.alone(c.id) && l.writer.SetCommit(c.applied) {
		l.recordedCommit = c.applied
	}
}
