package raftgroup_test

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// Two voters campaign at the same time. One leads in the next term without an election timeout,
// even if the other is slow to fsync its vote.
func TestSplitVoteResolvesWithoutElectionTimeout(t *testing.T) {
	for _, slowDisk := range []bool{false, true} {
		c, voters := leaderlessVoters(t)
		withoutTicks := func(d time.Duration) {
			for range d / (10 * time.Millisecond) {
				c.Advance(10 * time.Millisecond)
			}
		}
		a, b := voters[0], voters[1]
		split := a.core.Term() + 1
		for _, n := range voters { // without pre-votes, which would prevent the split
			must(t, n.core.RawNode().Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum()}))
			n.wake()
		}
		if c.Run(); a.core.Term() != split || b.core.Term() != split || a.core.Leader() != 0 {
			t.Fatalf("vote is not split: %+v, %+v", a.p.Status(), b.p.Status())
		}
		c.Lose = func(p steptest.Packet) bool {
			b.Frozen = b.Frozen || slowDisk && p.Message.GetType() == pb.MsgVote
			return false
		}
		withoutTicks(3 * raftgroup.CampaignStagger)
		b.Frozen, c.Lose = false, nil
		if c.Run(); !a.p.Status().Ready || a.core.Term() != split+1 {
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
			next := voters[0].core.Term() + 1
			voters[0].Frozen, voters[1].Frozen = true, true
			for _, i := range starts {
				campaign(voters[i])
			}
			for _, i := range finishes {
				voters[i].Frozen = false
				c.Run()
			}
			voters[0].Frozen, voters[1].Frozen = false, false
			if c.Run(); !voters[0].p.Status().Ready || voters[0].core.Term() != next {
				t.Errorf("starts %v, finishes %v: status = %+v, want Ready in term %d", starts, finishes, voters[0].p.Status(), next)
			}
		}
	}
}

// A voter that has left a round to one that cannot win wins its next round.
func TestConcededPreVoteLastsOneRound(t *testing.T) {
	c, voters := leaderlessVoters(t)
	low, high := voters[0], voters[1]
	c.Lose = func(p steptest.Packet) bool { return p.To == low.ID && p.Message.GetType() == pb.MsgPreVoteResp }
	high.Frozen = true
	campaign(low)
	campaign(high)
	high.Frozen = false
	if c.Run(); high.core.Leader() != 0 {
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
	next := slow.core.Term() + 1
	slow.Frozen = true
	campaignWithoutPreVote(slow)
	campaign(other)
	slow.Frozen = false
	if c.Run(); !slow.p.Status().Ready || slow.core.Term() != next {
		t.Fatalf("status = %+v, want Ready in term %d", slow.p.Status(), next)
	}
}

// A voter needs many election timeouts to store its vote. The vote still counts, and the third
// replica, which times out meanwhile and reaches only that voter, does not depose the winner.
func TestSlowVoteElectsItsCandidate(t *testing.T) {
	for _, thirdIsUp := range []bool{false, true} {
		c := newCluster(t, 207)
		third := c.leader()
		third.stored(sequence(0))
		candidate, slow := c.others(third)
		next := candidate.core.Term() + 1
		slow.Frozen, c.Cut[[2]int{third.ID, candidate.ID}] = true, true
		if thirdIsUp {
			campaignWithoutPreVote(candidate)
			c.Cut[[2]int{candidate.ID, third.ID}] = true
		} else {
			third.Kill(true)
			campaignWithoutPreVote(candidate)
		}
		c.Advance(15 * time.Second)
		slow.Frozen = false
		if c.Run(); !candidate.p.Status().Ready || candidate.core.Term() != next {
			t.Errorf("third replica up: %v; status = %+v, want Ready in term %d", thirdIsUp, candidate.p.Status(), next)
		}
	}
}

// A candidate does not wait forever for a lost request or vote, even if no other replica campaigns.
func TestCandidateRetriesAfterLostVote(t *testing.T) {
	for _, lost := range []pb.MessageType{pb.MsgVote, pb.MsgVoteResp} {
		c, voters := leaderlessVoters(t)
		candidate := voters[0]
		c.Lose = func(p steptest.Packet) bool { return p.Message.GetType() == lost }
		campaign(candidate)
		c.Lose = func(p steptest.Packet) bool { return p.To == candidate.ID && p.Message.GetType() == pb.MsgPreVote }
		if c.Advance(3 * time.Second); !candidate.p.Status().Ready {
			t.Errorf("lost %v: status = %+v, want Ready", lost, candidate.p.Status())
		}
	}
}

// A voter lacks only its own pre-vote, which waits for its disk, when the other voter asks for one.
// It does not help that voter into the term that it enters itself.
func TestCandidateWithholdsPreVoteForItsOwnTerm(t *testing.T) {
	c, voters := leaderlessVoters(t)
	slow, other := voters[0], voters[1]
	next := slow.core.Term() + 1
	slow.Frozen = true
	campaign(slow)
	campaign(other)
	slow.Frozen = false
	if c.Run(); !slow.p.Status().Ready || slow.core.Term() != next {
		t.Fatalf("status = %+v, want Ready in term %d", slow.p.Status(), next)
	}
}

// A voter is one term ahead of the only one that can win, whose candidacy for that term was lost in a
// crash. Unless it responds to that voter's pre-votes, neither ever changes its term.
func TestVoterOneTermAheadGrantsPreVote(t *testing.T) {
	for _, kind := range []pb.MessageType{pb.MsgVote, pb.MsgAppResp} { // with and without a vote
		c, voters := leaderlessVoters(t)
		behind, ahead := voters[0], voters[1]
		next := uint64(behind.core.Term() + 1)
		c.Lose = func(steptest.Packet) bool { return true }
		must(t, ahead.core.RawNode().Step(&pb.Message{Type: kind.Enum(), From: new(uint64(behind.ReplicaID())), Term: &next, LogTerm: &next}))
		ahead.p.Tick()
		c.Run()
		c.Lose = func(p steptest.Packet) bool { return p.To == behind.ID && p.Message.GetType() == pb.MsgPreVote }
		if c.Advance(5 * time.Second); !behind.p.Status().Ready {
			t.Errorf("after %v: status = %+v, want Ready", kind, behind.p.Status())
		}
	}
}

// leaderlessVoters returns the two voters, lower ID first, that remain after their leader's crash.
func leaderlessVoters(t *testing.T) (*cluster, [2]*clusterNode) {
	c := newCluster(t, 207)
	old := c.leader()
	old.stored(sequence(0))
	old.Kill(false)
	a, b := c.others(old)
	must(t, a.core.RawNode().ForgetLeader())
	must(t, b.core.RawNode().ForgetLeader())
	return c, [2]*clusterNode{a, b}
}

// campaignWithoutPreVote makes a voter a candidate, and runs the cluster until it is idle.
func campaignWithoutPreVote(n *clusterNode) {
	must(n.c.T, n.core.RawNode().Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum()}))
	n.wake()
	n.c.Run()
}

// campaign starts a voter's pre-vote, and runs the cluster until it is idle.
func campaign(n *clusterNode) {
	must(n.c.T, n.core.Campaign())
	n.wake()
	n.c.Run()
}

// wake gives a replica a turn, after a test has changed its Raft state.
func (n *clusterNode) wake() { n.loop.Post(func(time.Time) {}) }

// A replica can win an election while its disk still lacks its last entries, or holds others in
// their place. It stays online, and never sends a term that it read from such a disk.
func TestNewLeaderIgnoresTermsOfUnwrittenEntries(t *testing.T) {
	for name, staleBatches := range map[string]batch.Sequence{"missing": 0, "stale": 20} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 211, func(c *cluster) { c.SegmentBytes = 300 })
			slow := c.leader()
			slow.stored(sequence(0))
			slow.Isolate(true)
			for i := range staleBatches {
				slow.submit(batchOf(9, 0, i, 1, nil), -1)
				c.Run()
			}
			second := c.leader(slow.ID)
			lagging, other := c.others(slow)
			if lagging == second {
				lagging = other
			}
			for i := range 5 {
				second.stored(sequence(1 + i))
			}

			var probes []*pb.Message
			c.Lose = func(p steptest.Packet) bool {
				if p.To == slow.ID && len(p.Message.GetEntries()) > 0 {
					slow.Frozen = true
				}
				appends := p.To == lagging.ID && p.Message.GetType() == pb.MsgApp
				if appends && p.Message.GetFrom() == uint64(slow.ReplicaID()) {
					probes = append(probes, p.Message)
					return slow.Frozen && len(probes) > 1 // only the first probe is rejected
				}
				return appends
			}
			second.submit(sequence(6), -1)
			c.Run()
			slow.Isolate(false)
			c.Until("the slow replica has all entries in memory", func() bool {
				return slow.core.LastIndex() == second.core.LastIndex() && slow.core.Term() == second.core.Term()
			})
			must(t, slow.core.RawNode().Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum()}))
			c.Advance(300 * time.Millisecond)
			if s := slow.p.Status(); s.Leader != slow.ReplicaID() || s.Offline != nil {
				t.Fatalf("status = %+v, want an online leader", s)
			}

			slow.Frozen = false
			c.Until("the follower catches up", func() bool { return lagging.p.Status().HighWatermark == 7 })
			for _, m := range probes {
				want, err := second.Log.Segments().Term(raftid.Index(m.GetIndex()))
				if must(t, err); m.GetLogTerm() != uint64(want) {
					t.Errorf("append after entry %d has log term %d, want %d", m.GetIndex(), m.GetLogTerm(), want)
				}
			}
		})
	}
}
