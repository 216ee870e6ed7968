package server

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// leaveGroup answers LeaveGroup, version 0 to 5: one member, and from version 3 on several (KIP-345), each with an error of its own.
func (s *Server) LeaveGroup(c *call, req *kmsg.LeaveGroupRequest) error {
	single := c.Version() < 3
	leaving := make([]classic.Leaving, len(req.Members), len(req.Members)+1)
	for i, m := range req.Members {
		leaving[i] = classic.Leaving{Member: m.MemberID, Instance: m.InstanceID, Reason: orEmpty(m.Reason)}
	}
	if single {
		leaving = append(leaving, classic.Leaving{Member: req.MemberID})
	}
	members, err := s.coordinator.Leave(c.caller(), req.Group, leaving)
	if single && err == nil {
		err = members[0]
	}
	const response, member = 16, 16 // more than the fixed parts of each
	size := response
	for i := range leaving {
		size += member + len(leaving[i].Member) + len(orEmpty(leaving[i].Instance))
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrLeaveGroupResponse()
		if resp.ErrorCode = groupCode(err); single || err != nil {
			return resp
		}
		resp.Members = make([]kmsg.LeaveGroupResponseMember, len(leaving))
		for i := range leaving {
			row := kmsg.NewLeaveGroupResponseMember()
			row.MemberID, row.InstanceID, row.ErrorCode = leaving[i].Member, leaving[i].Instance, groupCode(members[i])
			resp.Members[i] = row
		}
		return resp
	})
}
