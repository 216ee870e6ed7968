package groups

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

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
