package raftgroup

import (
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// campaignStep lies between the campaigns of two voters that miss the same leader: long enough for the first to be
	// elected.
	campaignStagger = 150 * time.Millisecond
	// campaignSpread sets groups apart from each other, campaignWaitMax bounds how long a voter waits for the end of its campaign.
	campaignSpread      = 5 * time.Millisecond
	maxCampaignInterval = 8 * time.Second
	// preferredDelay and otherDelay are how long a replica that was just opened waits to hear of a leader: it is the
	// preferred one of a group that may be new, or another.
	preferredCampaignDelay = 100 * time.Millisecond
	defaultCampaignDelay   = 300 * time.Millisecond
	// transferHold is how long submissions wait while leadership is handed over, transferLag how many entries the one that
	// is to lead may be behind.
	transferHold   = 500 * time.Millisecond
	maxTransferLag = 1024
)

// election is what a replica plans beside Raft's own timeouts.
type election struct {
	// campaignAt is when it campaigns, unless a leader is heard of before.
	campaignAt time.Time
	attempts   uint // campaigns since a leader was heard of
	// transferUntil is until when submissions wait for the end of a hand-over.
	transferUntil time.Time
}

// ended says that there is a leader.
func (e *election) reset() { e.campaignAt, e.attempts = noTime, 0 }

// open is called once, before all else.
func (c *Core) open(now time.Time, preferred bool) error {
	switch {
	case !c.MultiVoter():
		return c.campaign()
	case preferred:
		c.election.campaignAt = now.Add(preferredCampaignDelay)
	default:
		c.election.campaignAt = now.Add(defaultCampaignDelay + c.campaignDelay(0))
	}
	return nil
}

// rank is how long this voter lets those before it try first; without is the one that is gone.
func (c *Core) campaignDelay(skip uint64) time.Duration {
	rank := time.Duration(0)
	for _, v := range c.voters {
		if v < uint64(c.id) && v != skip {
			rank++
		}
	}
	return rank * campaignStagger
}

// lost says that the process of a node is gone: when its replica leads, another one is to.
func (c *Core) nodeDown(now time.Time, node uint32) {
	down := c.voter(node)
	if !c.MultiVoter() || c.offline != nil || down == 0 || down == uint64(c.id) {
		return
	}
	if c.termStart > 0 {
		c.removeFromISR(down)
		c.UpdateISR(now)
		return
	}
	if c.leader != 0 && c.leader != seglog.ReplicaID(down) {
		return
	}
	_ = c.node.ForgetLeader() // it fails for nobody but a candidate, who has none
	if c.election.campaignAt.IsZero() {
		c.election.campaignAt = now.Add(c.campaignDelay(down))
	}
}

// contested plans another campaign when a vote is refused. Two voters miss the leader in the same tick, and each votes for
// itself: Raft would wait for another whole timeout.
func (c *Core) retrySplitVote(now time.Time, m *pb.Message) {
	refused := m.GetType() == pb.MsgVoteResp && m.GetReject() && m.GetTerm() == uint64(c.term)
	if refused && c.leader == 0 && c.election.campaignAt.IsZero() {
		c.election.campaignAt = now.Add(campaignStagger + c.campaignDelay(0))
	}
}

// voted gives the one that this replica has voted for in a new term the time to win: a campaign of its own, begun while the
// vote is on its way to the disk, would depose the winner.
func (c *Core) deferCampaignAfterVote(candidate uint64) {
	if candidate != 0 && candidate != uint64(c.id) && !c.election.campaignAt.IsZero() {
		c.election.campaignAt = c.now.Add(c.campaignInterval())
	}
}

// outOfSync takes a voter out of those in sync until it is heard of, and level again.
func (c *Core) removeFromISR(voter uint64) {
	v := c.followers.peer(voter)
	v.caughtUpAt, v.down, v.sent = noTime, true, sentAppend{}
}

// campaignDue campaigns when that is due and still wanted, and again until there is a leader.
func (c *Core) maybeCampaign(now time.Time) error {
	at := c.election.campaignAt
	if at.IsZero() || now.Before(at) || c.offline != nil {
		return nil
	}
	c.election.campaignAt = now.Add(c.campaignInterval())
	c.election.attempts++
	return c.campaign()
}

// interval is how long this voter waits for the end of a campaign. It doubles, since where many groups elect at once votes
// take their time, and a new campaign throws away those under way. Each voter has an interval of its own, and each group,
// so that those who campaign at the same time once do not do so again and again.
func (c *Core) campaignInterval() time.Duration {
	first := time.Duration(len(c.voters))*campaignStagger + c.campaignDelay(0) + time.Duration(c.pendingSnapshots.template.Group%16)*campaignSpread
	return min(first<<min(c.election.attempts, 10), maxCampaignInterval)
}

// transfer hands leadership over, if this replica leads and the other is nearly level.
func (c *Core) maybeTransfer(now time.Time, to seglog.ReplicaID) error {
	if !c.MultiVoter() || !c.Ready() || to == c.id {
		return nil
	}
	near := false
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		near = near || id == uint64(to) && !p.IsLearner && p.State == tracker.StateReplicate &&
			seglog.Index(p.Match)+maxTransferLag >= c.lastIndex
	})
	if !near {
		return nil
	}
	return c.transferTo(now, to)
}

// handTo hands leadership over. It comes to pass as soon as the other one has all of this log, or not at all.
func (c *Core) transferTo(now time.Time, to seglog.ReplicaID) error {
	c.election.transferUntil = now.Add(transferHold)
	return c.storage.guard(func() error {
		c.node.TransferLeader(uint64(to))
		return nil
	})
}

// transferring reports whether submissions are to wait for the end of a hand-over.
func (c *Core) transferring(now time.Time) bool {
	until := c.election.transferUntil
	return !until.IsZero() && now.Before(until) && c.offline == nil
}

// tick is one tick of Raft's clock.
func (c *Core) tick(now time.Time) error {
	if !c.MultiVoter() {
		return nil
	}
	err := c.storage.guard(func() error {
		c.node.Tick()
		return nil
	})
	c.UpdateISR(now)
	c.followers.lastIndexAtTick = c.lastIndex
	if err != nil {
		return err
	}
	return c.checkHealth(now)
}
