package raftgroup

import (
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A replica that has missed the commit of a membership entry can block all elections, and only a
// leader would tell it:
//
//   - Voters still count on the outgoing ones, which know that they are learners now. If those have
//     the longer logs, they neither vote nor campaign.
//   - A learner with the longest log does not know that it was promoted, and that the others need it.
//
// So pre-votes and their rejections name the sender's last applied entry: its index in Commit and its
// term in RejectHint, which Raft does not use in those messages.

func carriesCommitHint(m *pb.Message) bool {
	return m.GetType() == pb.MsgPreVote || m.GetType() == pb.MsgPreVoteResp && m.GetReject()
}

// attachCommitHint adds the hint to an outgoing message of a type that carries one.
func (c *Core) attachCommitHint(m *pb.Message) {
	if carriesCommitHint(m) {
		m.Commit, m.RejectHint = new(uint64(c.applied)), new(uint64(c.appliedTerm))
	}
}

// followCommitHint commits the entry that a valid message names, if this replica has stored it and
// is in a joint configuration or no voter.
func (c *Core) followCommitHint(m *pb.Message) error {
	if !carriesCommitHint(m) || c.members.Votes(c.id) && !c.members.Joint() || c.incoming != nil {
		return nil
	}
	status := c.node.BasicStatus()
	if status.RaftState == raft.StateLeader || m.GetCommit() <= status.GetCommit() {
		return nil
	}
	if term, err := c.log.Term(m.GetCommit()); err != nil || term != m.GetRejectHint() {
		return nil //nolint:nilerr // the hint is for an entry that this replica lacks or cannot read
	}
	// Raft takes a commit index only from a leader, so the sender poses as one for a moment. Its term
	// keeps out the earlier leaders, which may lack the entry. A pre-vote has the next term.
	term := m.GetTerm()
	if m.GetType() == pb.MsgPreVote {
		term--
	}
	heartbeat := &pb.Message{
		Type: pb.MsgHeartbeat.Enum(), From: m.From, To: m.To, Term: new(max(term, status.GetTerm())), Commit: m.Commit,
	}
	return c.storage.guard(func() error {
		if err := c.node.Step(heartbeat); err != nil {
			return err
		}
		return c.node.ForgetLeader()
	})
}
