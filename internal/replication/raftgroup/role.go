package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// observe handles a change of term, leader or role. A new leader's first entry is in the same Ready
// as the change.
func (c *Core) observe(ready raft.Ready) {
	before := c.term
	if !raft.IsEmptyHardState(ready.HardState) {
		c.commit = seglog.Index(ready.HardState.GetCommit())
		term := batch.Term(ready.HardState.GetTerm())
		invariant.Check(term >= c.term, "term %d after term %d", term, c.term)
		c.term = term
		if term > before {
			c.deferCampaignAfterVote(ready.HardState.GetVote())
		}
	}
	soft := ready.SoftState
	if soft == nil {
		return
	}
	c.leader, c.health.leaderFor = seglog.ReplicaID(soft.Lead), 0
	if c.leader != 0 {
		c.election.reset()
	}
	leads := soft.RaftState == raft.StateLeader
	if c.termStart > 0 {
		invariant.Check(c.IsReplicated() && !leads, "leader entered a new term without stepping down")
		c.stepDown()
		if c.leader == 0 && c.term == before {
			// lost its quorum, but the followers may still get its heartbeats and would start
			// timing out only now
			c.sendTimeoutNow(0)
		}
	}
	if leads {
		c.becomeLeader(ready)
	}
}

// becomeLeader starts a term as leader. The replica serves once termStart is applied.
func (c *Core) becomeLeader(ready raft.Ready) {
	for _, e := range ready.Entries {
		if e.GetTerm() == uint64(c.term) {
			c.termStart = seglog.Index(e.GetIndex())
			c.reads = readRounds{counter: c.reads.counter}
			c.followers.reset()
			c.followers.electedAt = c.now
			c.resignation.setVoters(c.id, c.voters)
			return
		}
	}
	invariant.Bug("new leader has no entry of its own term")
}

// stepDown clears the leader's state.
func (c *Core) stepDown() {
	c.termStart = 0
	c.stopCatchUp()
	c.resignation = resignation{}
	c.election.transferUntil = noTime
	c.sm.StepDown()
	c.failReads(ErrNotLeader)
	c.stopReconciling(ErrNotLeader)
}

// leadership returns the view that is reported to the host.
func (c *Core) leadership() Leadership {
	if c.offline != nil {
		return Leadership{Term: c.term}
	}
	l := Leadership{Leader: c.leader, Term: c.term, Ready: c.Ready()}
	if c.termStart > 0 {
		l.InSync = c.followers.isr
	}
	return l
}

func (l Leadership) equal(other Leadership) bool {
	return l.Leader == other.Leader && l.Term == other.Term && l.Ready == other.Ready && slices.Equal(l.InSync, other.InSync)
}
