package raftgroup

import (
	"cmp"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

const (
	// tickInterval is the time between two calls of Member.Tick.
	tickInterval = 100 * time.Millisecond
	// busyTicks is the shortest raftlog.Delay.Waited that proves a wait of a whole tick.
	busyTicks = 2
	// unhealthyCampaignTicks is how long an unhealthy replica leaves campaigning to the others. It
	// is longer than they need to time out and elect a leader.
	unhealthyCampaignTicks = 3 * electionTicks
	// startupTicks is how long startupConditions last before a leader transfers leadership. A node
	// that has just started needs that long to confirm its metadata.
	startupTicks = electionTicks
	// maxProgressAge is how recently a replica must have been reachable and caught up to be a
	// transferee.
	maxProgressAge = electionTicks * tickInterval
	// minTransferBackoff is the minimum time between leadership transfers because of Conditions.
	// It doubles up to maxTransferBackoff, since they may hold on the other replicas too.
	minTransferBackoff = 2 * time.Second
	maxTransferBackoff = time.Minute
)

// health tracks whether a replica of a replicated group is fit to lead.
//
// Heartbeats need neither a disk nor large packets, so Raft alone would keep a leader that cannot
// commit. Such a leader resigns (health_resign.go). A leader under one of the Conditions only
// offers its leadership to the others.
type health struct {
	// measure returns the delay of the replica's writes, and disk is its result at the last tick.
	measure func() raftlog.Delay
	disk    raftlog.Delay
	// link and observer may be nil.
	link     LinkMonitor
	observer StallObserver
	// report is the replica's latest report, or nil before the first tick.
	report *uint64

	// diverged is set if the state differed from the leader's at the last comparison.
	diverged bool
	// Consecutive ticks with replicaConditions, with startupConditions, and without a known leader.
	unfitFor, startingFor, leaderlessFor int
	// resignations counts the recent resignations, and resignedFor the ticks since the last one.
	resignations uint
	resignedFor  int
	// stall is the reason for the last resignation. It is unresolved until another leader works,
	// which is judged by the ticks since that leader was elected and by the applied index.
	stall         Stall
	unresolved    bool
	leaderFor     int
	appliedAtTick raftid.Index

	// The backoff and attempt count of a leader's transfers because of Conditions.
	nextTransfer time.Time
	transfers    uint
	// offeredUnder has the conditions that have held since that backoff began.
	offeredUnder Conditions
}

// tick measures the disk and advances the counters.
func (h *health) tick(conditions Conditions, leaderless bool) {
	count := func(n *int, holds bool) {
		*n++
		if !holds {
			*n = 0
		}
	}
	h.disk = h.measure()
	count(&h.unfitFor, conditions&replicaConditions&^Diverged != 0)
	count(&h.startingFor, conditions&startupConditions != 0)
	count(&h.leaderlessFor, leaderless)

	// The replicas that have declined so far may not share a new condition.
	if begun := conditions &^ (h.offeredUnder | Probation | Diverged); begun != 0 {
		h.offeredUnder |= begun
		h.nextTransfer, h.transfers = noTime, 0
	}
}

// shouldDrop reports whether an outgoing Raft message must be dropped.
//
// A leader that has resigned and could not transfer leadership drops MsgHeartbeat and MsgApp, which
// forces an election. An unhealthy replica drops MsgPreVote until the others have had time to elect
// a leader.
func (c *Core) shouldDrop(m *pb.Message) bool {
	h := &c.health
	if nodeOf(m.GetTo()) == nodeOf(uint64(c.id)) { // a node runs one replica of a Raft group
		return true
	}
	switch m.GetType() {
	case pb.MsgHeartbeat, pb.MsgApp:
		return c.resignation.silent
	case pb.MsgPreVote:
		if h.yielding() { // it may have the longest log, and would win against slow votes
			return h.leaderlessFor < unhealthyCampaignTicks+slowFactor*int(min(h.disk.Expected, unhealthyCampaignTicks))
		}
		unhealthy := h.disk.Expected >= stallTicks || c.conditions()&replicaConditions != 0
		return unhealthy && h.leaderlessFor < unhealthyCampaignTicks
	default:
		return false
	}
}

// declines reports whether this replica declines a leadership transfer from a leader with the given
// report.
func (c *Core) declines(leader report) bool {
	h, conditions := &c.health, c.conditions()
	if conditions&^mildConditions != 0 || c.inDoubt() || slowerThan(h.disk.Expected, leader.delay()) {
		return true
	}

	reluctant := h.backingOff() || conditions&mildConditions != 0
	needed := leader&reportUrgent != 0 || leader&reportRejecting != 0 && conditions&partialConditions == 0
	return leader&reportRequested == 0 && (h.yielding() || reluctant && !needed)
}

// declineTransfers removes each MsgTimeoutNow that this replica declines from messages. It notifies
// the leader, which keeps leading and tries another replica.
func (c *Core) declineTransfers(messages []*pb.Message) []*pb.Message {
	return slices.DeleteFunc(messages, func(m *pb.Message) bool {
		if m.GetType() != pb.MsgTimeoutNow || !c.declines(report(m.GetCommit())) {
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

// checkHealth runs on every tick. An unhealthy leader resigns or transfers leadership. A former
// leader whose writes make no progress fails its waiters: the new leader may have stored their
// entries, and a retry there finds out.
func (c *Core) checkHealth(now time.Time) error {
	h, conditions := &c.health, c.conditions()
	h.tick(conditions, c.leader == 0)
	c.tickBackoff()
	c.late.tick()
	c.updateReport(conditions)
	if c.termStart == 0 {
		if h.disk.Blocked >= stallTicks {
			c.sm.Truncate(c.applied + 1)
		}
		return nil
	}
	if resigned, err := c.checkProgress(now); resigned {
		return err
	}
	switch {
	case max(h.unfitFor, h.startingFor-startupTicks) > int(c.group()%electionTicks):
		// spread the Raft groups over ticks
		return c.transferAway(now, conditions)
	case now.Sub(h.nextTransfer) > maxTransferBackoff:
		h.transfers, h.offeredUnder = 0, 0
	}
	return nil
}

// transferAway offers leadership to the candidates in rotation.
func (c *Core) transferAway(now time.Time, conditions Conditions) error {
	h := &c.health
	if now.Before(h.nextTransfer) {
		return nil
	}
	candidates := c.transferCandidates(now)
	if len(candidates) == 0 {
		return nil
	}
	to := candidates[h.transfers%uint(len(candidates))]
	h.nextTransfer = now.Add(delay.Backoff(int(h.transfers)+1, minTransferBackoff, maxTransferBackoff))
	h.transfers++
	if conditions == NotReady { // no fault
		c.logger.Info("transferring leadership from a node that is starting, stopping or drained", "to", nodeOf(to))
	} else {
		c.logger.Warn("unhealthy leader is transferring leadership", "reason", conditions.String(), "to", nodeOf(to))
	}
	return c.transferTo(now, raftid.Replica(to))
}

// sendTimeoutNow makes another replica campaign immediately: the one, other than skip, that had the
// longest log at the last tick. Unlike a leadership transfer it needs nothing to work on this
// replica. It has no effect if the recipient is down, unhealthy or lacks committed entries.
func (c *Core) sendTimeoutNow(skip uint64) {
	var best *peerProgress
	for i := range c.followers.peers {
		v := &c.followers.peers[i]
		if v.ID != uint64(c.id) && v.ID != skip && v.staying && !v.Down && (best == nil || v.match > best.match) {
			best = v
		}
	}
	if best != nil {
		c.out = append(c.out, &pb.Message{
			Type: pb.MsgTimeoutNow.Enum(), From: new(uint64(c.id)), To: new(best.ID), Term: new(uint64(c.term)),
			Commit: c.health.reportWith(reportUrgent),
		})
	}
}

// transferCandidates returns the other voters that are reachable and caught up, longest log first.
func (c *Core) transferCandidates(now time.Time) (candidates []uint64) {
	fresh := func(at time.Time) bool { return !at.IsZero() && now.Sub(at) <= maxProgressAge }
	var caughtUp []peerProgress
	for _, v := range c.followers.peers {
		if v.ID != uint64(c.id) && v.staying && !v.Down && fresh(v.seenAt) && fresh(v.caughtUpAt) {
			caughtUp = append(caughtUp, v)
		}
	}
	slices.SortStableFunc(caughtUp, func(a, b peerProgress) int { return cmp.Compare(b.match, a.match) })
	for _, v := range caughtUp {
		candidates = append(candidates, v.ID)
	}
	return candidates
}

// report is what a replica tells others about its health. It travels in the commit index of
// MsgHeartbeatResp and MsgTimeoutNow, which Raft does not use. The low 32 bits are the replica's
// raftlog.Delay.Expected.
type report uint64

const (
	// reportPresent is set in every report.
	reportPresent report = 1 << (32 + iota)
	// reportIdle means that the replica has nothing to write and no data arrives from its leader's
	// node.
	reportIdle
	// reportUnfit means that the replica would rather not lead.
	reportUnfit
	// reportUrgent, in MsgTimeoutNow, means that the sender cannot go on leading.
	reportUrgent
	// reportRequested, in MsgTimeoutNow, means that an operator has asked for the transfer.
	reportRequested
	// reportUnread means that no client reads the replica, so it may learn of commits late.
	reportUnread
	// reportRejecting, in MsgTimeoutNow, means that the sender is under partialConditions.
	reportRejecting

	reportDelayMask = reportPresent - 1
)

// assumedDelay is the disk delay of a replica that has sent no report yet.
const assumedDelay raftlog.Ticks = 3

// delay returns how long the sender's disk takes for a flush.
func (r report) delay() raftlog.Ticks {
	if r&reportPresent == 0 {
		return assumedDelay
	}
	return raftlog.Ticks(r & reportDelayMask)
}

// updateReport recomputes this replica's report. It allocates only if the report has changed.
func (c *Core) updateReport(conditions Conditions) {
	h := &c.health
	r := reportPresent | min(report(h.disk.Expected), reportDelayMask)
	writes := h.disk.Waited >= busyTicks || c.download.Writing()
	if c.termStart == 0 && !writes && (h.link == nil || !h.link.Receiving(nodeOf(uint64(c.leader)))) {
		r |= reportIdle
	}
	if conditions&replicaConditions != 0 || h.yielding() {
		r |= reportUnfit
	}
	if c.late.unread() {
		r |= reportUnread
	}
	if h.report == nil || *h.report != uint64(r) {
		h.report = new(uint64(r)) // queued messages still point to the old one
	}
}

// attachReport adds this replica's report to an outgoing message of a type that carries one.
func (c *Core) attachReport(m *pb.Message) {
	switch t := m.GetType(); {
	case t == pb.MsgTimeoutNow && (!c.resignation.started.IsZero() || c.conditions().urgent()):
		m.Commit = c.health.reportWith(reportUrgent)
	case t == pb.MsgTimeoutNow && c.election.requested:
		m.Commit = c.health.reportWith(reportRequested)
	case t == pb.MsgTimeoutNow && c.conditions()&partialConditions != 0:
		m.Commit = c.health.reportWith(reportRejecting)
	case t == pb.MsgTimeoutNow || t == pb.MsgHeartbeatResp:
		m.Commit = c.health.report
	}
}

// reportWith returns the replica's report with a flag set.
func (h *health) reportWith(flag report) *uint64 {
	r := uint64(flag)
	if h.report != nil {
		r |= *h.report
	}
	return &r
}

// recordReport stores the report in a follower's heartbeat response.
func (c *Core) recordReport(m *pb.Message) {
	if m.GetType() != pb.MsgHeartbeatResp || m.GetTerm() != uint64(c.term) {
		return
	}
	if f := c.resignation.follower(m.GetFrom()); f != nil {
		f.report, f.reportValidFor = report(m.GetCommit()), electionTicks
		c.recordHeartbeatResponse(f.id, f.report)
	}
}
