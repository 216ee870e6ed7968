package groups

import (
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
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
