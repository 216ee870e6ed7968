package raftgroup

import (
	"cmp"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// stallTicks is how many ticks a replica's disk may stand still, while something waits for it, before the replica is not fit
	// to lead: a second, after which a leader that says nothing is missed too. Ticks are not made up for, so a process that
	// was stopped does not blame its disk.
	stallTicks = electionTicks
	// fullPatience is for how many ticks a replica whose disk is full leaves it to the others to campaign: longer than it takes
	// one of them to miss the leader by itself, and to be elected.
	unhealthyCampaignTicks = 3 * electionTicks
	// staleTicks is how long a leader's metadata is stale before it transfers leadership. A node
	// that has just started needs that long to confirm its metadata.
	staleTicks = electionTicks
	// freshMax is how old the news may be that a replica is there and level with the leader, for leadership to be handed to it.
	maxProgressAge = electionTicks * 100 * time.Millisecond
	// retreatPause is the shortest time between two tries to hand leadership over because the disk is full. It doubles up to
	// retreatPauseMax: those that could take over may be full as well.
	minTransferBackoff = 2 * time.Second
	maxTransferBackoff = time.Minute
)

// health is what a replica of a group of several knows of its own disk and state.
//
// A leader needs no disk for its heartbeats, nor the others for a majority without it. So one whose disk stands still, or is
// full, would keep a group from serving for as long, though others could: it hands leadership over. If that does not come to
// pass while the disk stands still, it falls silent, so that Raft elects another one and makes it step down. None of this
// happens when the others could not elect: then leading on costs nothing.
type health struct {
	// full says that the node's disk takes no new batches; nil: that is no concern of this group.
	full func() bool
	// stale reports that the node's metadata is not confirmed; nil for the metadata group itself.
	stale func() bool
	// diverged says that its state was not the leader's when they were last compared.
	diverged bool
	// writing is the end of the entries that are on their way to the disk; 0: there are none.
	writing seglog.Index
	// Ticks since something was written while more is on its way, since the disk is full, since the metadata is
	// stale, and since no leader is known.
	stalledFor, fullFor, staleFor, leaderlessFor int

	// Of a leader: when it has tried to hand over since its disk stands still, and to whom, that it says nothing any more, when
	// it may try again because its disk is full, and how often it has.
	transferStarted time.Time
	transferee      uint64
	silent          bool
	nextTransfer    time.Time
	transfers       uint
}

// stored takes note of what the disk has taken.
func (h *health) recordWrite(m *pb.Message) {
	if m.GetType() != pb.MsgStorageAppendResp {
		return
	}
	h.stalledFor = 0
	if seglog.Index(m.GetIndex()) == h.writing || m.GetSnapshot() != nil {
		h.writing = 0
	}
}

// stalled reports whether the disk stands still.
func (h *health) stalled() bool { return h.stalledFor >= stallTicks }

// tick counts.
func (h *health) tick(leaderless bool) {
	count := func(n *int, holds bool) {
		if *n++; !holds {
			*n = 0
		}
	}
	count(&h.stalledFor, h.writing != 0)
	count(&h.fullFor, h.full != nil && h.full())
	count(&h.staleFor, h.stale != nil && h.stale())
	count(&h.leaderlessFor, leaderless)
}

// unfit reports whether this replica should not lead while another one can.
func (c *Core) unhealthy() bool {
	return c.MultiVoter() && (c.health.diverged || c.health.stalled() || c.health.full != nil && c.health.full())
}

// withheld reports whether a message that Raft has for another replica is not to be sent: what keeps a leader in its place
// that has fallen silent, and a question for votes of one that should not lead. Unless its disk stands still that is only put off.
func (c *Core) shouldDrop(m *pb.Message) bool {
	switch m.GetType() {
	case pb.MsgHeartbeat, pb.MsgApp:
		return c.health.silent
	case pb.MsgPreVote:
		return c.unhealthy() && (c.health.stalled() || c.health.leaderlessFor < unhealthyCampaignTicks)
	default:
		return false
	}
}

// declined takes out of the messages received those by which another replica hands leadership to this one, if it is not fit to
// lead. The other one is told, leads on, and tries somebody else.
//
// A replica with stale metadata declines too, but still campaigns: after a restart or a lost
// majority the metadata is stale on every node, and elections must not wait for it.
func (c *Core) declineTransfers(messages []*pb.Message) []*pb.Message {
	if !c.unhealthy() && (c.health.staleFor == 0 || !c.health.stale()) {
		return messages
	}
	return slices.DeleteFunc(messages, func(m *pb.Message) bool {
		if m.GetType() != pb.MsgTimeoutNow {
			return false
		}
		c.out = append(c.out, &pb.Message{ // Raft passes it over where no votes are counted
			Type: pb.MsgVoteResp.Enum(), From: new(uint64(c.id)), To: new(m.GetFrom()), Term: new(m.GetTerm()), Reject: new(true),
		})
		return true
	})
}

// keep ends a hand-over of leadership to a replica that has declined it: what was to wait for its end would wait in vain.
func (c *Core) abortDeclinedTransfer(m *pb.Message) error {
	if m.GetType() != pb.MsgVoteResp || !m.GetReject() || c.node.BasicStatus().LeadTransferee != m.GetFrom() {
		return nil
	}
	c.election.transferUntil = noTime
	return c.storage.guard(func() error {
		c.node.TransferLeader(uint64(c.id)) // to itself: the one under way ends
		return nil
	})
}

// examine is called at each tick. It has those who wait for entries that an unfit disk holds back, and that another replica
// may have stored meanwhile, find out by asking that one.
func (c *Core) checkHealth(now time.Time) error {
	h := &c.health
	h.tick(c.leader == 0)
	if !h.stalled() {
		h.transferStarted, h.silent = noTime, false
	}
	switch {
	case c.termStart == 0:
		h.silent = false
		if h.stalled() {
			c.sm.Truncate(c.applied + 1)
		}
		return nil
	case !h.transferStarted.IsZero():
		if !h.silent && now.Sub(h.transferStarted) >= maxProgressAge {
			h.silent = true
			c.sendTimeoutNow(h.transferee)
		}
		return nil
	case h.stalled() || max(h.fullFor, h.staleFor-staleTicks) > int(c.pendingSnapshots.template.Group%electionTicks): // not all groups in the same tick
		return c.transferAway(now)
	case now.Sub(h.nextTransfer) > maxTransferBackoff:
		h.transfers = 0
	}
	return nil
}

// retreat hands leadership over to one of those that could take it, to each in its turn.
func (c *Core) transferAway(now time.Time) error {
	h := &c.health
	candidates, canElect := c.transferCandidates(now)
	if h.stalled() && !canElect || !h.stalled() && now.Before(h.nextTransfer) {
		return nil
	}
	pause, reason := min(minTransferBackoff<<min(h.transfers, 10), maxTransferBackoff), "its disk is full"
	if h.staleFor > 0 {
		reason = "its metadata is stale"
	}
	if h.stalled() {
		h.transferStarted = now // also when none is level: they can elect nevertheless
		pause, reason = minTransferBackoff, "its disk stands still"
	}
	if len(candidates) == 0 {
		return nil
	}
	to := candidates[h.transfers%uint(len(candidates))]
	h.transferee = to
	h.transfers++
	h.nextTransfer = now.Add(pause)
	c.logger.Warn("a leader hands over: "+reason, "group", c.pendingSnapshots.template.Group, "to", nodeOf(to))
	return c.transferTo(now, seglog.ReplicaID(to))
}

// summon has another replica campaign at once, without waiting for its timeout: the one with the longest log as far as this leader
// knew at its last tick, which is not the one to pass over. Unlike a hand-over it needs nothing that must work here, and stays
// without effect when that one is not there, not fit, or has not all that is stored.
func (c *Core) sendTimeoutNow(skip uint64) {
	var best *peerProgress
	for i := range c.followers.peers {
		v := &c.followers.peers[i]
		if v.id != uint64(c.id) && v.id != skip && !v.down && (best == nil || v.match > best.match) {
			best = v
		}
	}
	if best != nil {
		c.out = append(c.out, &pb.Message{
			Type: pb.MsgTimeoutNow.Enum(), From: new(uint64(c.id)), To: new(best.id), Term: new(uint64(c.term)),
		})
	}
}

// successors are the others that are there and level with this leader, those with the longest log first, and whether the others
// are a majority without it.
func (c *Core) transferCandidates(now time.Time) (candidates []uint64, canElect bool) {
	reachable := 0
	fresh := func(at time.Time) bool { return !at.IsZero() && now.Sub(at) <= maxProgressAge }
	var caughtUp []peerProgress
	for _, v := range c.followers.peers {
		if v.id == uint64(c.id) || v.down || !fresh(v.seenAt) {
			continue
		}
		reachable++
		if fresh(v.caughtUpAt) {
			caughtUp = append(caughtUp, v)
		}
	}
	slices.SortStableFunc(caughtUp, func(a, b peerProgress) int { return cmp.Compare(b.match, a.match) })
	for _, v := range caughtUp {
		candidates = append(candidates, v.id)
	}
	return candidates, reachable > len(c.voters)/2
}
