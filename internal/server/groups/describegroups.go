package groups

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DescribeGroups handles DescribeGroups v0-6. An unknown consumer group is reported as Dead, and
// from v6 also as an error (KIP-1043). A duplicate gets one row.
func (h *Handler) DescribeGroups(c *request.Call, req *kmsg.DescribeGroupsRequest) error {
	slices.Sort(req.Groups)
	ids := slices.Compact(req.Groups)
	rows := make([]kmsg.DescribeGroupsResponseGroup, len(ids))
	request.Parallel(len(ids), func(i int) {
		found, err := h.coordinator.Describe(callerOf(c), ids[i])
		if err == nil && found == nil && c.Version() >= 6 {
			err = classic.ErrGroupNotFound
		}
		rows[i] = describedGroup(ids[i], found, err)
	})
	const response, row, member = 16, 128, 32 // upper bounds on the fixed parts
	size := response
	for i, id := range ids {
		size += row + 2*len(id) + len(rows[i].State) + len(rows[i].ProtocolType) + len(rows[i].Protocol)
		for _, m := range rows[i].Members {
			size += member + len(m.MemberID) + len(orEmpty(m.InstanceID)) + len(m.ClientID) + len(m.ClientHost) + len(m.ProtocolMetadata) + len(m.MemberAssignment)
		}
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrDescribeGroupsResponse()
		resp.Groups = rows
		return resp
	})
}

func describedGroup(id string, found *classic.Description, err error) kmsg.DescribeGroupsResponseGroup {
	row := kmsg.NewDescribeGroupsResponseGroup()
	row.Group, row.ErrorCode = id, errcode.OfGroup(err)
	switch {
	case err != nil:
		text := fmt.Sprintf("group %.100s: %v", id, err)
		row.ErrorMessage, row.State = &text, classic.Dead
	case found == nil:
		row.State = classic.Dead
	default:
		row.State, row.ProtocolType, row.Protocol = found.State, found.ProtocolType, found.Protocol
		row.Members = make([]kmsg.DescribeGroupsResponseGroupMember, len(found.Members))
		for i, m := range found.Members {
			member := kmsg.NewDescribeGroupsResponseGroupMember()
			member.MemberID, member.InstanceID, member.ClientID, member.ClientHost = m.Member, m.Instance, m.ClientID, m.ClientHost
			member.ProtocolMetadata, member.MemberAssignment = m.Metadata, m.Assignment
			row.Members[i] = member
		}
	}
	return row
}
