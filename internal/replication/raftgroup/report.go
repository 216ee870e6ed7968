package raftgroup

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// report is what a replica tells others about its health. It travels in the commit index of
// MsgHeartbeatResp and MsgTimeoutNow, which Raft does not use. The low 32 bits are the replica's
// raftlog.Delay.Expected. Release 0.1.0 ignores reports and sends 0.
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

	reportDelayMask = reportPresent - 1
)

// assumedDelay is the disk delay of a replica that sends no reports.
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
	writes := h.disk.Waited >= busyTicks || c.download != nil && c.download.busy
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
