package raftgroup

import (
	"cmp"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// stallTicks is how long pending writes may make no progress before the disk counts as stalled:
	// one second, the same as the election timeout. Missed ticks are not replayed, so a paused
	// process does not blame its disk.
	stallTicks = electionTicks
	// unhealthyCampaignTicks is how long an unhealthy replica leaves campaigning to the others. It
	// is longer than they need to time out and elect a leader.
	unhealthyCampaignTicks = 3 * electionTicks
	// startupTicks is how long startupConditions last before a leader transfers leadership. A node
	// that has just started needs that long to confirm its metadata.
	startupTicks = electionTicks
	// maxProgressAge is how recently a replica must have been reachable and caught up to be a
	// transferee.
	maxProgressAge = electionTicks * 100 * time.Millisecond
	// minTransferBackoff is the minimum time between leadership transfers because of Conditions.
	// It doubles up to maxTransferBackoff, since they may hold on the other replicas too.
	minTransferBackoff = 2 * time.Second
	maxTransferBackoff = time.Minute
)

// health tracks whether a replica of a multi-voter group is fit to lead.
//
// Heartbeats need no disk, so a leader with a stalled or full disk would block its Raft group
// indefinitely although the others could serve. It therefore transfers leadership. If that fails
// while the disk is stalled, the leader goes silent, which forces an election. If the others cannot
// form a majority, it keeps leading, which costs nothing.
type health struct {
	// diverged is set if the state differed from the leader's at the last comparison.
	diverged bool
	// writing is the last entry being written, or 0.
	writing seglog.Index
	// Consecutive ticks with pending writes but no progress, with replicaConditions, with
	// startupConditions, and without a known leader.
	stalledFor, unfitFor, startingFor, leaderlessFor int

	// Leader state: when a transfer because of a stalled disk started and to which replica, whether
	// the leader has gone silent, and the backoff and attempt count of transfers because of
	// Conditions.
	transferStarted time.Time
	transferee      uint64
	silent          bool
	nextTransfer    time.Time
	transfers       uint
}

// recordWrite records a completed log write.
func (h *health) recordWrite(m *pb.Message) {
	if m.GetType() != pb.MsgStorageAppendResp {
		return
	}
	h.stalledFor = 0
	if seglog.Index(m.GetIndex()) == h.writing || m.GetSnapshot() != nil {
		h.writing = 0
	}
}

// stalled reports whether the disk is stalled.
func (h *health) stalled() bool { return h.stalledFor >= stallTicks }

// tick advances the counters.
func (h *health) tick(conditions Conditions, leaderless bool) {
	count := func(n *int, holds bool) {
		if *n++; !holds {
			*n = 0
		}
	}
	count(&h.stalledFor, h.writing != 0)
	count(&h.unfitFor, conditions&replicaConditions&^Diverged != 0)
	count(&h.startingFor, conditions&startupConditions != 0)
	count(&h.leaderlessFor, leaderless)
}

// unhealthy reports whether this replica should not lead while another one can.
func (c *Core) unhealthy() bool {
	return c.MultiVoter() && (c.health.stalled() || c.conditions()&replicaConditions != 0)
}

// shouldDrop reports whether an outgoing Raft message must be dropped.
//
// A leader with a stalled disk that could not transfer leadership drops MsgHeartbeat and MsgApp,
// which forces an election. An unhealthy replica drops MsgPreVote: while its disk is stalled, or
// else until the Raft group has had no leader for three election timeouts.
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

// declineTransfers removes MsgTimeoutNow from messages if the disk is stalled or any of the
// Conditions holds. It notifies the leader, which keeps leading and tries another replica.
func (c *Core) declineTransfers(messages []*pb.Message) []*pb.Message {
	return slices.DeleteFunc(messages, func(m *pb.Message) bool {
		if m.GetType() != pb.MsgTimeoutNow || !c.health.stalled() && c.conditions() == 0 {
			return false
		}
		c.out = append(c.out, &pb.Message{ // Raft ignores it unless it is counting votes
			Type: pb.MsgVoteResp.Enum(), From: new(uint64(c.id)), To: new(m.GetFrom()), Term: new(m.GetTerm()), Reject: new(true),
		})
		return true
	})
}

// abortDeclinedTransfer aborts a leadership transfer that the transferee has declined, so that
// submissions stop waiting for it.
func (c *Core) abortDeclinedTransfer(m *pb.Message) error {
	if m.GetType() != pb.MsgVoteResp || !m.GetReject() || c.node.BasicStatus().LeadTransferee != m.GetFrom() {
		return nil
	}
	c.election.transferUntil = noTime
	return c.storage.guard(func() error {
		c.node.TransferLeader(uint64(c.id)) // a transfer to self aborts the current one
		return nil
	})
}

// checkHealth runs on every tick. An unhealthy leader transfers leadership. A former leader with a
// stalled disk fails its waiters: the new leader may have stored their entries, and a retry there
// finds out.
func (c *Core) checkHealth(now time.Time) error {
	h := &c.health
	h.tick(c.conditions(), c.leader == 0)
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
	case h.stalled() || max(h.unfitFor, h.startingFor-startupTicks) > int(c.pendingSnapshots.template.Group%electionTicks):
		// spread the Raft groups over ticks
		return c.transferAway(now)
	case now.Sub(h.nextTransfer) > maxTransferBackoff:
		h.transfers = 0
	}
	return nil
}

// transferAway transfers leadership to the candidates in rotation.
func (c *Core) transferAway(now time.Time) error {
	h := &c.health
	candidates, canElect := c.transferCandidates(now)
	if h.stalled() && !canElect || !h.stalled() && now.Before(h.nextTransfer) {
		return nil
	}
	pause, reason := min(minTransferBackoff<<min(h.transfers, 10), maxTransferBackoff), c.conditions().String()
	if h.stalled() {
		h.transferStarted = now // even without a candidate: the others can still elect a leader
		pause, reason = minTransferBackoff, "disk stalled"
	}
	if len(candidates) == 0 {
		return nil
	}
	to := candidates[h.transfers%uint(len(candidates))]
	h.transferee = to
	h.transfers++
	h.nextTransfer = now.Add(pause)
	c.logger.Warn("unhealthy leader is transferring leadership", "reason", reason, "to", nodeOf(to))
	return c.transferTo(now, seglog.ReplicaID(to))
}

// sendTimeoutNow makes another replica campaign immediately: the one, other than skip, that had the
// longest log at the last tick. Unlike a leadership transfer it needs nothing to work on this
// replica. It has no effect if the recipient is down, unhealthy or lacks committed entries.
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

// transferCandidates returns the other voters that are reachable and caught up, longest log first,
// and whether the reachable voters are a majority without this leader.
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
