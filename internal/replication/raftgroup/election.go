package raftgroup

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	// campaignStagger separates the campaigns of voters that lost the same leader. It is long
	// enough for the first voter to win.
	campaignStagger = 150 * time.Millisecond
	// campaignSpread offsets the campaigns of different Raft groups. maxCampaignInterval limits how
	// long a voter waits for its campaign to succeed.
	campaignSpread      = 5 * time.Millisecond
	maxCampaignInterval = 8 * time.Second
	// preferredCampaignDelay and defaultCampaignDelay are how long a newly opened replica waits for
	// a leader before it campaigns. The preferred leader goes first, since the Raft group may be
	// new.
	preferredCampaignDelay = 100 * time.Millisecond
	defaultCampaignDelay   = 300 * time.Millisecond
	// lateCampaignDelay replaces defaultCampaignDelay in a new Raft group whose replica had to wait
	// for its turn to start. Its preferred leader is likely to wait too.
	lateCampaignDelay = 900 * time.Millisecond
	// transferHold is how long submissions wait for a leadership transfer. maxTransferLag is how
	// many entries the transferee may lag.
	transferHold   = 500 * time.Millisecond
	maxTransferLag = 1024
	// maxVotePause limits the ticks that a replica grants the others because its own vote was
	// slow. maxCandidatePause limits those that it grants because its candidacies have failed.
	maxVotePause      = 5 * electionTicks
	maxCandidatePause = 32 * electionTicks
)

// election holds the timers that a replica runs in addition to Raft's timeouts.
type election struct {
	opening bool // finishOpen is due
	// campaignAt is when to campaign, unless a leader is known by then.
	campaignAt time.Time
	attempts   uint // campaigns since a leader was last known
	// transferUntil is when submissions stop waiting for a leadership transfer.
	transferUntil time.Time
	requested     bool // the latest transfer is from Member.ElectLeader

	// vote is the response that the log writer delivers when this replica's latest vote or pre-vote
	// is stored, or nil. pauseTicks is how many ticks the next campaign is delayed after that.
	vote        *pb.Message
	pauseTicks  int
	candidacies uint // terms that this replica has started since a leader was last known
	candidacy   candidacy

	// grant is a pre-vote for a voter with a lower ID that the log writer has not delivered yet, or
	// nil. conceded means that this replica leaves its current pre-vote round to such a voter.
	grant    *pb.Message
	conceded bool

	// waitingSince is when a majority first granted a ballot with a doubtful vote
	// (election_doubt.go).
	ballot       ballot
	waitingSince time.Time
	waitLogged   bool
	grantedAt    map[uint64]time.Time // of each voter's latest vote or pre-vote
}

// reset cancels the planned campaign once there is a leader.
func (e *election) reset() { *e = election{transferUntil: e.transferUntil} }

// awaitVote notes if a storage message holds a vote of this replica, or its own pre-vote.
func (c *Core) awaitVote(store *pb.Message) {
	if c.leader != 0 {
		return
	}
	for _, m := range store.GetResponses() {
		ownPreVote := m.GetType() == pb.MsgPreVoteResp && m.GetTo() == uint64(c.id)
		if ownPreVote || m.GetType() == pb.MsgVoteResp && !m.GetReject() {
			c.election.vote = m
		}
	}
}

// concedePreVote notes if a storage message grants a pre-vote to a voter with a lower ID, or starts
// this replica's own round.
//
// Pre-votes wait for the log writer. On a slow disk, two pre-candidates have time to grant each
// other's, and would split the vote round after round. The one with the higher ID therefore gives
// up the round that overlaps with its grant. That is only one round, since the other may not win.
func (c *Core) concedePreVote(store *pb.Message) {
	e := &c.election
	for _, m := range store.GetResponses() {
		switch {
		case !grantsPreVote(m):
		case m.GetTo() < uint64(c.id):
			e.grant, e.conceded = m, true
		case m.GetTo() == uint64(c.id):
			e.grant, e.conceded = nil, e.grant != nil
		}
	}
}

// ignores reports whether m, from another replica, is a pre-vote for a conceded round, or requests
// a pre-vote while this replica stores a vote. That pre-vote would leave together with the vote,
// and depose its winner.
func (e *election) ignores(m *pb.Message) bool {
	return e.conceded && grantsPreVote(m) || m.GetType() == pb.MsgPreVote && e.vote.GetType() == pb.MsgVoteResp
}

// outdatedGrant reports whether m, which the log writer delivers, is a pre-vote that this replica
// granted before it won, or before it voted for another replica in that term. The recipient would
// depose it at once, or split the vote. Only a grant that Raft would not repeat may be dropped, or
// else the recipient would never get a response.
func (c *Core) outdatedGrant(m *pb.Message) bool {
	if !grantsPreVote(m) {
		return false
	}
	status := c.node.BasicStatus()
	votedOtherwise := status.GetTerm() == m.GetTerm() && status.GetVote() != raft.None && status.GetVote() != m.GetTo()
	return status.RaftState == raft.StateLeader || status.GetTerm() > m.GetTerm() || votedOtherwise
}

func grantsPreVote(m *pb.Message) bool { return m.GetType() == pb.MsgPreVoteResp && !m.GetReject() }

// recordStored is called with each response that the log writer delivers.
func (e *election) recordStored(m *pb.Message) {
	switch m {
	case e.vote:
		e.vote = nil
	case e.grant:
		e.grant = nil
	}
}

// waitForVotes reports whether Raft's election timeout is paused in this tick.
//
// A new campaign discards the votes in flight, so fixed timeouts elect nobody if a vote takes
// longer to store. A replica therefore waits for its own vote, and as long again for the others. A
// candidate also waits for a majority to respond (election_candidacy.go).
func (c *Core) waitForVotes() bool {
	e := &c.election
	switch {
	case e.vote != nil && c.health.measure().Waited >= busyTicks:
		if e.pauseTicks < maxVotePause {
			e.pauseTicks++
		}
	case e.pauseTicks > 0:
		e.pauseTicks--
	case !c.awaitsVoters():
		return false
	}
	if !e.campaignAt.IsZero() { // or else the voters' campaigns would all be due when the wait ends
		e.campaignAt = e.campaignAt.Add(tickInterval)
	}
	return true
}

// open schedules the first campaign. It is called once, before the first turn.
func (c *Core) open(now time.Time, preferred bool) {
	c.election.opening = true
	c.election.campaignAt = now.Add(defaultCampaignDelay + c.campaignDelay(0))
	if preferred {
		c.election.campaignAt = now.Add(preferredCampaignDelay)
	}
}

// openLate is open for a replica that has slept since it was opened. The other replicas have had
// time to open, so the preferred leader campaigns at once. After a restart the others follow soon,
// because a sleeping leader learns of their return from their pre-votes.
func (c *Core) openLate(now time.Time, preferred bool) {
	c.election.opening = true
	switch {
	case preferred:
		c.election.campaignAt = now
	case c.term > 1:
		c.election.campaignAt = now.Add(preferredCampaignDelay + c.campaignDelay(0))
	default:
		c.election.campaignAt = now.Add(lateCampaignDelay + c.campaignDelay(0))
	}
}

// finishOpen makes the only voter campaign at once. It runs in the first turn, when the membership
// entries that are known to be committed have been applied.
func (c *Core) finishOpen() error {
	c.election.opening = false
	if !c.members.soleVoter(c.id) {
		return nil
	}

	// A Raft group that has shrunk to one member needs no more ticks or messages.
	if c.members.alone(c.id) && c.log.LastMembershipEntry() <= c.applied {
		c.replicated.Store(false)
	}

	c.election.campaignAt = noTime
	return c.campaign()
}

// campaignDelay returns how long this voter lets the voters with lower IDs, except skip, go first.
func (c *Core) campaignDelay(skip uint64) time.Duration {
	rank := time.Duration(0)
	for _, v := range c.voters {
		if v < uint64(c.id) && v != skip {
			rank++
		}
	}
	return rank * campaignStagger
}

// nodeDown handles the exit of a node's process. A leader removes that node's replica from the ISR;
// a follower of that replica schedules a campaign.
func (c *Core) nodeDown(now time.Time, node uint32) {
	if !c.IsReplicated() || c.offline != nil || node == nodeOf(uint64(c.id)) {
		return
	}
	if c.termStart > 0 {
		for _, id := range c.membersOn(node) {
			c.removeFromISR(id)
		}
		c.UpdateISR(now)
		return
	}
	down := uint64(c.leader)
	if down == 0 {
		down = c.voter(node)
	}
	if down == 0 || nodeOf(down) != node {
		return
	}
	_ = c.node.ForgetLeader() // fails only on a candidate, which has no leader
	if c.election.campaignAt.IsZero() {
		c.election.campaignAt = now.Add(c.campaignDelay(down))
	}
}

// retrySplitVote schedules another campaign when a vote is rejected. If two voters time out in the
// same tick and each votes for itself, Raft would wait another full election timeout.
//
// If votes take longer to store than campaignStagger, the two would split the vote again. The one
// with the higher ID then waits for several of its flushes.
func (c *Core) retrySplitVote(now time.Time, m *pb.Message) {
	e, flush := &c.election, c.health.disk.Expected
	rival := m.GetType() == pb.MsgVote && m.GetTerm() == uint64(c.term) && e.candidacies > 0
	if rival && m.GetFrom() < uint64(c.id) && flush >= busyTicks {
		e.pauseTicks += int(min(slowFactor*flush, maxVotePause))
	}
	rejected := m.GetType() == pb.MsgVoteResp && m.GetReject() && m.GetTerm() == uint64(c.term)
	if rejected && c.leader == 0 && e.campaignAt.IsZero() {
		e.campaignAt = now.Add(campaignStagger + c.campaignDelay(0))
	}
}

// deferCampaignAfterVote gives the candidate that this replica voted for in a new term time to win.
// A campaign started while the vote is being fsynced would depose the winner. From its third
// candidacy on, a replica gives itself ever more time, since it may need a voter that is slower
// than the majority.
func (c *Core) deferCampaignAfterVote(candidate uint64) {
	switch e := &c.election; {
	case candidate == uint64(c.id):
		e.candidacies++
		if e.candidacies >= 3 {
			e.pauseTicks = delay.Backoff(int(e.candidacies)-2, electionTicks, maxCandidatePause)
		}
	case candidate != 0 && !e.campaignAt.IsZero():
		e.campaignAt = c.now.Add(c.campaignInterval())
	}
}

// removeFromISR removes a voter from the ISR until it responds and catches up.
func (c *Core) removeFromISR(voter uint64) {
	v := c.followers.peer(voter)
	v.caughtUpAt, v.Down = noTime, true
	v.ForgetSent()
}

// maybeCampaign starts a scheduled campaign and schedules the next, until there is a leader.
func (c *Core) maybeCampaign(now time.Time) error {
	at := c.election.campaignAt
	if at.IsZero() || now.Before(at) || c.election.pauseTicks > 0 || c.offline != nil || c.awaitsVoters() {
		return nil
	}
	if !c.members.Votes(c.id) {
		c.election.campaignAt = noTime
		return nil
	}
	c.election.campaignAt = now.Add(c.campaignInterval())
	c.election.attempts++
	return c.campaign()
}

// campaignInterval returns how long this voter waits for a campaign to succeed. It doubles with
// each attempt: votes are slow when many Raft groups elect at once, and a new campaign discards the
// votes in flight. It differs per voter and Raft group, so that campaigns do not keep colliding.
func (c *Core) campaignInterval() time.Duration {
	first := time.Duration(len(c.voters))*campaignStagger + c.campaignDelay(0) + time.Duration(c.group()%16)*campaignSpread
	return delay.Backoff(int(c.election.attempts)+1, first, maxCampaignInterval)
}

// maybeTransfer transfers leadership if this replica is ready and the transferee has nearly caught
// up and keeps up.
func (c *Core) maybeTransfer(now time.Time, to raftid.Replica) error {
	if !c.IsReplicated() || !c.Ready() || to == c.id || !slices.Contains(c.members.Voters, to) || c.lagsBehind(uint64(to)) {
		return nil
	}
	near := false
	c.node.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		near = near || id == uint64(to) && !p.IsLearner && p.State == tracker.StateReplicate &&
			raftid.Index(p.Match)+maxTransferLag >= c.lastIndex
	})
	if !near {
		return nil
	}
	return c.transferTo(now, to)
}

// transferTo starts a leadership transfer. It completes when the transferee has the whole log, or
// not at all.
func (c *Core) transferTo(now time.Time, to raftid.Replica) error {
	c.election.transferUntil, c.election.requested = now.Add(transferHold), false
	return c.storage.guard(func() error {
		c.node.TransferLeader(uint64(to))
		return nil
	})
}

// transferring reports whether submissions must wait for a leadership transfer.
func (c *Core) transferring(now time.Time) bool {
	until := c.election.transferUntil
	return !until.IsZero() && now.Before(until) && c.offline == nil
}

// tick advances Raft's clock by one tick.
func (c *Core) tick(now time.Time) error {
	if !c.IsReplicated() {
		return nil
	}

	err := c.storage.guard(func() error {
		if !c.waitForVotes() {
			c.node.Tick()
		}
		return nil
	})

	c.probeVoters()
	c.UpdateISR(now)
	c.followers.lastIndexAtTick = c.lastIndex
	if err != nil {
		return err
	}

	return c.checkHealth(now)
}

// observe handles a change of term, leader or role. A new leader's first entry is in the same Ready
// as the change.
func (c *Core) observe(ready raft.Ready) {
	before := c.term
	if !raft.IsEmptyHardState(ready.HardState) {
		c.commit = raftid.Index(ready.HardState.GetCommit())
		term := batch.Term(ready.HardState.GetTerm())
		invariant.Check(term >= c.term, "term %d after term %d", term, c.term)
		c.term = term
		if term > before {
			c.deferCampaignAfterVote(ready.HardState.GetVote())
		}
	}

	// Raft reports a SoftState only if the leader or this replica's role has changed.
	soft := ready.SoftState
	if soft == nil {
		return
	}
	c.leader = raftid.Replica(soft.Lead)
	c.health.leaderFor = 0
	if c.leader != 0 {
		c.election.reset()
	}

	leads := soft.RaftState == raft.StateLeader
	if c.termStart > 0 {
		invariant.Check(c.IsReplicated() && !leads, "leader entered a new term without stepping down")
		c.stepDown()
		if c.leader == 0 && c.term == before {
			// This leader has lost its quorum. The followers may still get its heartbeats, and
			// would start timing out only now.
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
			c.termStart = raftid.Index(e.GetIndex())
			c.reads = readRounds{counter: c.reads.counter}
			c.followers.reset()
			c.catchUp.BeginTerm()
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
	return l.Leader == other.Leader && l.Term == other.Term && l.Ready == other.Ready &&
		slices.Equal(l.InSync, other.InSync)
}
