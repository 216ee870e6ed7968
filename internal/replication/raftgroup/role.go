package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// observe notes a change of term, of leader and of role. The entry with which a leader begins its term is in the same
// Ready as the change.
func (c *Core) observe(ready raft.Ready) {
	before := c.term
	if !raft.IsEmptyHardState(ready.HardState) {
		term := batch.Term(ready.HardState.GetTerm())
		invariant.Check(term >= c.term, "term %d after term %d", term, c.term)
		if c.term = term; term > before {
			c.deferCampaignAfterVote(ready.HardState.GetVote())
		}
	}
	soft := ready.SoftState
	if soft == nil {
		return
	}
	c.leader = seglog.ReplicaID(soft.Lead)
	if c.leader != 0 {
		c.election.reset()
	}
	leads := soft.RaftState == raft.StateLeader
	if c.termStart > 0 {
		invariant.Check(c.MultiVoter() && !leads, "a leader begins another term without stepping down")
		c.stepDown()
		if c.leader == 0 && c.term == before { // it hears of no majority, which may hear of it: the others would miss it only now
			c.sendTimeoutNow(0)
		}
	}
	if leads {
		c.becomeLeader(ready)
	}
}

// begin begins to lead. It serves when firstOwn is applied.
func (c *Core) becomeLeader(ready raft.Ready) {
	for _, e := range ready.Entries {
		if e.GetTerm() == uint64(c.term) {
			c.termStart = seglog.Index(e.GetIndex())
			c.reads = readRounds{counter: c.reads.counter}
			c.followers.reset()
			return
		}
	}
	invariant.Bug("a new leader has no entry of its own term")
}

// stepDown ends what only a leader does.
func (c *Core) stepDown() {
	c.termStart = 0
	c.election.transferUntil = noTime
	c.sm.StepDown()
	c.failReads(ErrNotLeader)
}

// leadership is what the node is told.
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
