package partition

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Two voters campaign at the same time. One leads in the next term without an election timeout,
// even if the other is slow to fsync its vote.
func TestSplitVoteResolvesWithoutElectionTimeout(t *testing.T) {
	for _, slowDisk := range []bool{false, true} {
		c, voters := leaderlessVoters(t)
		withoutTicks := func(d time.Duration) {
			for range d / (10 * time.Millisecond) {
				c.advance(10 * time.Millisecond)
			}
		}
		a, b := voters[0], voters[1]
		split := a.p.sm.raft.Term() + 1
		for _, n := range voters { // without pre-votes, which would prevent the split
			must(t, n.p.sm.raft.TestHooks().Raft().Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum()}))
			n.wake()
		}
		if c.run(); a.p.sm.raft.Term() != split || b.p.sm.raft.Term() != split || a.p.sm.raft.Leader() != 0 {
			t.Fatalf("vote is not split: %+v, %+v", a.p.Status(), b.p.Status())
		}
		c.lose = func(p packet) bool {
			b.frozen = b.frozen || slowDisk && p.m.GetType() == pb.MsgVote
			return false
		}
		withoutTicks(3 * raftgroup.TestCampaignStagger)
		b.frozen, c.lose = false, nil
		if c.run(); !a.p.Status().Ready || a.p.sm.raft.Term() != split+1 {
			t.Fatalf("slow disk %v: %+v, %+v", slowDisk, a.p.Status(), b.p.Status())
		}
	}
}

// Two voters start their pre-votes while slow disks hold the responses. In whatever order they start
// and their disks finish, the one with the lower ID leads in the next term.
func TestOverlappingPreVotesDoNotSplitTheVote(t *testing.T) {
	for _, starts := range [][2]int{{0, 1}, {1, 0}} {
		for _, finishes := range [][]int{{0, 1}, {1, 0}, nil} { // nil: both at once
			c, voters := leaderlessVoters(t)
			next := voters[0].p.sm.raft.Term() + 1
			voters[0].frozen, voters[1].frozen = true, true
			for _, i := range starts {
				campaign(voters[i])
			}
			for _, i := range finishes {
				voters[i].frozen = false
				c.run()
			}
			voters[0].frozen, voters[1].frozen = false, false
			if c.run(); !voters[0].p.Status().Ready || voters[0].p.sm.raft.Term() != next {
				t.Errorf("starts %v, finishes %v: status = %+v, want Ready in term %d", starts, finishes, voters[0].p.Status(), next)
			}
		}
	}
}

// A voter that has left a round to one that cannot win wins its next round.
func TestConcededPreVoteLastsOneRound(t *testing.T) {
	c, voters := leaderlessVoters(t)
	low, high := voters[0], voters[1]
	c.lose = func(p packet) bool { return p.to == low.n && p.m.GetType() == pb.MsgPreVoteResp }
	high.frozen = true
	campaign(low)
	campaign(high)
	high.frozen = false
	if c.run(); high.p.sm.raft.Leader() != 0 {
		t.Fatalf("status = %+v, want no leader after the conceded round", high.p.Status())
	}
	if campaign(high); !high.p.Status().Ready {
		t.Fatalf("status = %+v, want Ready", high.p.Status())
	}
}

// A candidate's own vote is so slow that its voter times out and asks for a pre-vote. The candidate
// wins, and keeps its term.
func TestSlowCandidateIsNotDeposedByItsOwnPreVote(t *testing.T) {
	c, voters := leaderlessVoters(t)
	slow, other := voters[0], voters[1]
	next := slow.p.sm.raft.Term() + 1
	slow.frozen = true
	campaignWithoutPreVote(slow)
	campaign(other)
	slow.frozen = false
	if c.run(); !slow.p.Status().Ready || slow.p.sm.raft.Term() != next {
		t.Fatalf("status = %+v, want Ready in term %d", slow.p.Status(), next)
	}
}

// A voter needs many election timeouts to store its vote. The vote still counts, and the third
// replica, which times out meanwhile and reaches only that voter, does not depose the winner.
func TestSlowVoteElectsItsCandidate(t *testing.T) {
	for _, thirdIsUp := range []bool{false, true} {
		c := newCluster(t, 207, nil)
		third := c.leader()
		third.stored(sequence(0))
		candidate, slow := c.others(third)
		next := candidate.p.sm.raft.Term() + 1
		slow.frozen, c.cut[[2]int{third.n, candidate.n}] = true, true
		if thirdIsUp {
			campaignWithoutPreVote(candidate)
			c.cut[[2]int{candidate.n, third.n}] = true
		} else {
			third.kill(true)
			campaignWithoutPreVote(candidate)
		}
		c.advance(15 * time.Second)
		slow.frozen = false
		if c.run(); !candidate.p.Status().Ready || candidate.p.sm.raft.Term() != next {
			t.Errorf("third replica up: %v; status = %+v, want Ready in term %d", thirdIsUp, candidate.p.Status(), next)
		}
	}
}

// A candidate does not wait forever for a lost request or vote, even if no other replica campaigns.
func TestCandidateRetriesAfterLostVote(t *testing.T) {
	for _, lost := range []pb.MessageType{pb.MsgVote, pb.MsgVoteResp} {
		c, voters := leaderlessVoters(t)
		candidate := voters[0]
		c.lose = func(p packet) bool { return p.m.GetType() == lost }
		campaign(candidate)
		c.lose = func(p packet) bool { return p.to == candidate.n && p.m.GetType() == pb.MsgPreVote }
		if c.advance(3 * time.Second); !candidate.p.Status().Ready {
			t.Errorf("lost %v: status = %+v, want Ready", lost, candidate.p.Status())
		}
	}
}

// A voter lacks only its own pre-vote, which waits for its disk, when the other voter asks for one.
// It does not help that voter into the term that it enters itself.
func TestCandidateWithholdsPreVoteForItsOwnTerm(t *testing.T) {
	c, voters := leaderlessVoters(t)
	slow, other := voters[0], voters[1]
	next := slow.p.sm.raft.Term() + 1
	slow.frozen = true
	campaign(slow)
	campaign(other)
	slow.frozen = false
	if c.run(); !slow.p.Status().Ready || slow.p.sm.raft.Term() != next {
		t.Fatalf("status = %+v, want Ready in term %d", slow.p.Status(), next)
	}
}

// A voter is one term ahead of the only one that can win, whose candidacy for that term was lost in a
// crash. Unless it responds to that voter's pre-votes, neither ever changes its term.
func TestVoterOneTermAheadGrantsPreVote(t *testing.T) {
	for _, kind := range []pb.MessageType{pb.MsgVote, pb.MsgAppResp} { // with and without a vote
		c, voters := leaderlessVoters(t)
		behind, ahead := voters[0], voters[1]
		next := uint64(behind.p.sm.raft.Term() + 1)
		c.lose = func(packet) bool { return true }
		must(t, ahead.p.sm.raft.TestHooks().Raft().Step(&pb.Message{Type: kind.Enum(), From: new(uint64(behind.id())), Term: &next, LogTerm: &next}))
		ahead.p.Tick()
		c.run()
		c.lose = func(p packet) bool { return p.to == behind.n && p.m.GetType() == pb.MsgPreVote }
		if c.advance(5 * time.Second); !behind.p.Status().Ready {
			t.Errorf("after %v: status = %+v, want Ready", kind, behind.p.Status())
		}
	}
}

// leaderlessVoters returns the two voters, lower ID first, that remain after their leader's crash.
func leaderlessVoters(t *testing.T) (*cluster, [2]*clusterNode) {
	c := newCluster(t, 207, nil)
	old := c.leader()
	old.stored(sequence(0))
	old.kill(false)
	a, b := c.others(old)
	must(t, a.p.sm.raft.TestHooks().Raft().ForgetLeader())
	must(t, b.p.sm.raft.TestHooks().Raft().ForgetLeader())
	return c, [2]*clusterNode{a, b}
}

// campaignWithoutPreVote makes a voter a candidate, and runs the cluster until it is idle.
func campaignWithoutPreVote(n *clusterNode) {
	must(n.c.t, n.p.sm.raft.TestHooks().Raft().Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum()}))
	n.wake()
	n.c.run()
}

// campaign starts a voter's pre-vote, and runs the cluster until it is idle.
func campaign(n *clusterNode) {
	must(n.c.t, n.p.sm.raft.TestHooks().Campaign())
	n.wake()
	n.c.run()
}

// wake gives a replica a turn, after a test has changed its Raft state.
func (n *clusterNode) wake() { n.p.loop.Post(func(time.Time) {}) }
