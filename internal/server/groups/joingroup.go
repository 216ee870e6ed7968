package groups

import (
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// joinGroup answers JoinGroup, version 0 to 9, when the group has all its members: it may take as long as the slowest of them.
// Meanwhile nothing else on the connection is answered, as in Kafka.
func (h *Handler) JoinGroup(c *request.Call, req *kmsg.JoinGroupRequest) error {
	j := classic.Join{
		Group: req.Group, Member: req.MemberID, Instance: req.InstanceID,
		ClientID: string(c.ClientID), ClientHost: hostText(c.RemoteAddr),
		SessionTimeout: classic.Millis(req.SessionTimeoutMillis), RebalanceTimeout: classic.Millis(req.RebalanceTimeoutMillis),
		ProtocolType: req.ProtocolType, Protocols: make([]classic.Protocol, len(req.Protocols)),
		NeedID:  c.Version() >= 4 && req.InstanceID == nil,
		CanSkip: c.Version() >= 9,
	}
	if c.Version() == 0 { // it has no timeout of its own
		j.RebalanceTimeout = j.SessionTimeout
	}
	if req.Reason != nil {
		j.Reason = *req.Reason
	}
	for i, p := range req.Protocols {
		j.Protocols[i] = classic.Protocol{Name: p.Name, Metadata: p.Metadata}
	}
	requested := req.MemberID // all that is used of the request from here on
	joined := h.coordinator.Join(longWaitCallerOf(c), &j)
	const response, member = 64, 16 // more than the fixed parts of each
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

// hostText is an address as Kafka shows where a member is: without the port, and with a slash where Java has the name.
func hostText(a net.Addr) string {
	host, _, err := net.SplitHostPort(a.String())
	if err != nil {
		host = a.String()
	}
	return "/" + host
}
