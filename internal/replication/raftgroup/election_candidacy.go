package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A candidate that times out starts a round of pre-votes, and Raft then discards the votes that are
// still being stored. No timeout is long enough, because a candidate cannot know a voter's disk:
// its own vote may take one fsync while the voter's queues behind four.
//
// So a candidate does not time out until a majority has responded. Since messages can be lost, it
// asks for pre-votes meanwhile, without telling Raft. A voter responds in order, so its pre-vote
// shows that no vote is in flight. A voter in a later term rejects the request, which makes the
// candidate a follower.

// candidacy tracks the responses to this replica's latest request for votes.
type candidacy struct {
	term, lastTerm uint64 // of the request, and of the candidate's last entry
	responded      []uint64
}

// recordSent starts a candidacy if m requests a vote.
func (k *candidacy) recordSent(m *pb.Message) {
	if m.GetType() == pb.MsgVote {
		*k = candidacy{term: m.GetTerm(), lastTerm: m.GetLogTerm()}
	}
}

// recordResponse notes if m shows that its sender has no vote left to deliver.
func (k *candidacy) recordResponse(m *pb.Message) {
	final := m.GetType() == pb.MsgVoteResp && m.GetTerm() == k.term || grantsPreVote(m) && m.GetTerm() == k.term+1
	if final && !k.hasResponded(m.GetFrom()) {
		k.responded = append(k.responded, m.GetFrom())
	}
}

func (k *candidacy) hasResponded(voter uint64) bool { return slices.Contains(k.responded, voter) }

// awaitsVoters reports whether this replica is a candidate to which no majority has responded.
func (c *Core) awaitsVoters() bool {
	if c.leader != 0 {
		return false
	}
	k, status := &c.election.candidacy, c.node.BasicStatus()
	unsent := k.term != status.GetTerm() // it became a candidate in this turn
	return status.RaftState == raft.StateCandidate && (unsent || !c.members.quorum(k.hasResponded))
}

// probeVoters runs on every tick. Once per election timeout, a waiting candidate asks the other
// voters for a pre-vote.
func (c *Core) probeVoters() {
	k := &c.election.candidacy
	due := c.health.leaderlessFor%electionTicks == electionTicks-1
	if !due || !c.awaitsVoters() || k.term != c.node.BasicStatus().GetTerm() {
		return
	}
	for _, voter := range c.voters {
		m := &pb.Message{
			Type: pb.MsgPreVote.Enum(), From: new(uint64(c.id)), To: new(voter), Term: new(k.term + 1),
			Index: new(uint64(c.lastIndex)), LogTerm: new(k.lastTerm),
		}
		if !c.shouldDrop(m) {
			c.attachCommitHint(m)
			c.out = append(c.out, m)
		}
	}
}
