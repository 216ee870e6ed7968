package groups

import (
	"errors"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// JoinGroup handles JoinGroup v0-9. It responds once all members have joined, which takes as long
// as the slowest one. As in Kafka, the connection serves no other request meanwhile.
func (h *Handler) JoinGroup(c *request.Call, req *kmsg.JoinGroupRequest) error {
	j := classic.Join{
		Group: req.Group, Member: req.MemberID, Instance: req.InstanceID,
		ClientID: string(c.ClientID), ClientHost: hostText(c.RemoteAddr),
		SessionTimeout: store.Millis(req.SessionTimeoutMillis), RebalanceTimeout: store.Millis(req.RebalanceTimeoutMillis),
		ProtocolType: req.ProtocolType, Protocols: make([]classic.Protocol, len(req.Protocols)),
		NeedID:  c.Version() >= 4 && req.InstanceID == nil,
		CanSkip: c.Version() >= 9,
	}
	if c.Version() == 0 { // v0 has no rebalance timeout
		j.RebalanceTimeout = j.SessionTimeout
	}
	if req.Reason != nil {
		j.Reason = *req.Reason
	}
	for i, p := range req.Protocols {
		j.Protocols[i] = classic.Protocol{Name: p.Name, Metadata: p.Metadata}
	}
	requested := req.MemberID // the only part of req that is used after the wait
	joined := h.coordinator.Join(longWaitCallerOf(c), &j)
	const response, member = 64, 16 // upper bounds on the fixed parts
	size := response + len(joined.ProtocolType) + len(joined.Protocol) + len(joined.Leader) + len(joined.Member) + len(requested)
	for i := range joined.Members {
		m := &joined.Members[i]
		size += member + len(m.Member) + len(orEmpty(m.Instance)) + len(m.Metadata)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrJoinGroupResponse()
		resp.ErrorCode, resp.Generation, resp.MemberID = errcode.OfGroup(joined.Err), -1, requested
		if joined.Member != "" {
			resp.MemberID = joined.Member
		}
		if joined.Err != nil {
			return resp
		}
		resp.Generation, resp.ProtocolType, resp.Protocol = joined.Generation, &joined.ProtocolType, &joined.Protocol
		resp.LeaderID, resp.SkipAssignment = joined.Leader, joined.SkipAssignment
		resp.Members = make([]kmsg.JoinGroupResponseMember, len(joined.Members))
		for i, m := range joined.Members {
			row := kmsg.NewJoinGroupResponseMember()
			row.MemberID, row.InstanceID, row.ProtocolMetadata = m.Member, m.Instance, m.Metadata
			resp.Members[i] = row
		}
		return resp
	})
}

// hostText formats a member's address as Kafka does: a slash and the host, without the port.
func hostText(a net.Addr) string {
	host, _, err := net.SplitHostPort(a.String())
	if err != nil {
		host = a.String()
	}
	return "/" + host
}

// SyncGroup handles SyncGroup v0-5. It responds once the consumer group's leader has sent the
// assignment.
func (h *Handler) SyncGroup(c *request.Call, req *kmsg.SyncGroupRequest) error {
	assignments := make(map[string][]byte, len(req.GroupAssignment))
	for _, a := range req.GroupAssignment {
		assignments[a.MemberID] = a.MemberAssignment
	}
	synced := h.coordinator.Sync(longWaitCallerOf(c), &classic.Sync{
		Membership:   store.Membership{Group: req.Group, Member: req.MemberID, Instance: req.InstanceID, Generation: req.Generation},
		ProtocolType: req.ProtocolType, Protocol: req.Protocol, Assignments: assignments,
	})
	if errors.Is(synced.Err, coordinator.ErrLoading) {
		// the Java client rejoins on this code; the other is fatal
		synced.Err = classic.ErrRebalanceInProgress
	}
	const response = 32 // upper bound on the fixed part
	size := response + len(synced.ProtocolType) + len(synced.Protocol) + len(synced.Assignment)
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrSyncGroupResponse()
		resp.ErrorCode = errcode.OfGroup(synced.Err)
		if synced.Err == nil {
			resp.ProtocolType, resp.Protocol, resp.MemberAssignment = &synced.ProtocolType, &synced.Protocol, synced.Assignment
		}
		return resp
	})
}

// Heartbeat handles Heartbeat v0-4. REBALANCE_IN_PROGRESS (27) tells a member to rejoin.
func (h *Handler) Heartbeat(c *request.Call, req *kmsg.HeartbeatRequest) error {
	err := h.coordinator.Heartbeat(callerOf(c), store.Membership{
		Group: req.Group, Member: req.MemberID, Instance: req.InstanceID, Generation: req.Generation,
	})
	if errors.Is(err, coordinator.ErrLoading) {
		// as in Kafka: the code is fatal to the Java client, and loading restarts the session
		err = nil
	}
	const size = 16
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrHeartbeatResponse()
		resp.ErrorCode = errcode.OfGroup(err)
		return resp
	})
}

// LeaveGroup handles LeaveGroup v0-5. From v3 a request can name several members (KIP-345), each
// with its own error code.
func (h *Handler) LeaveGroup(c *request.Call, req *kmsg.LeaveGroupRequest) error {
	single := c.Version() < 3
	leaving := make([]classic.Leaving, len(req.Members), len(req.Members)+1)
	for i, m := range req.Members {
		leaving[i] = classic.Leaving{Member: m.MemberID, Instance: m.InstanceID, Reason: orEmpty(m.Reason)}
	}
	if single {
		leaving = append(leaving, classic.Leaving{Member: req.MemberID})
	}
	members, err := h.coordinator.Leave(callerOf(c), req.Group, leaving)
	if single && err == nil {
		err = members[0]
	}
	const response, member = 16, 16 // upper bounds on the fixed parts
	size := response
	for i := range leaving {
		size += member + len(leaving[i].Member) + len(orEmpty(leaving[i].Instance))
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrLeaveGroupResponse()
		resp.ErrorCode = errcode.OfGroup(err)
		if single || err != nil {
			return resp
		}
		resp.Members = make([]kmsg.LeaveGroupResponseMember, len(leaving))
		for i := range leaving {
			row := kmsg.NewLeaveGroupResponseMember()
			row.MemberID, row.InstanceID, row.ErrorCode = leaving[i].Member, leaving[i].Instance, errcode.OfGroup(members[i])
			resp.Members[i] = row
		}
		return resp
	})
}
