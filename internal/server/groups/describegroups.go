package groups

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DescribeGroups handles DescribeGroups v0-6. An unknown consumer group is reported as Dead, and
// from v6 also as an error (KIP-1043). A duplicate gets one row.
func (h *Handler) DescribeGroups(c *request.Call, req *kmsg.DescribeGroupsRequest) error {
	slices.Sort(req.Groups)
	ids := slices.Compact(req.Groups)
	caller, done := h.readingCallerOf(c)
	defer done()
	guard := c.Guard(c.Ctx)
	results := forAuthorized(&guard, ids, itself, func(ids []string) []coordinator.Result[*classic.Description] {
		return h.coordinator.Describe(caller, ids)
	})
	const response, row, message = 16, 64, 128 // upper bounds on the fixed parts
	size := responseSize(response)
	for _, id := range ids {
		if size += responseSize(row + len(id)); c.Version() >= 6 {
			size += responseSize(message + min(len(id), loglimit.MaxTextBytes))
		}
	}
	for i := range results {
		switch r := &results[i]; {
		case r.Value != nil:
			r.Err = size.grow(descriptionBytes(r.Value))
		case r.Err == nil && c.Version() >= 6:
			r.Err = store.ErrGroupNotFound
		}
	}
	resp := kmsg.NewPtrDescribeGroupsResponse()
	return request.ReplyRows(c, int(size), resp, &resp.Groups, len(ids), func(i int) kmsg.DescribeGroupsResponseGroup {
		row := h.describedGroup(ids[i], results[i].Value, results[i].Err)
		if req.IncludeAuthorizedOperations && results[i].Err == nil {
			row.AuthorizedOperations = guard.Operations(acl.Group(ids[i]))
		}
		return row
	})
}

// descriptionBytes returns an upper bound on what d adds to its row.
func descriptionBytes(d *classic.Description) int {
	const member = 32 // upper bound on the fixed part
	size := len(d.ProtocolType) + len(d.Protocol)
	for _, m := range d.Members {
		size += member + len(m.Member) + len(orEmpty(m.Instance)) + len(m.ClientID) + len(m.ClientHost) + len(m.Metadata) + len(m.Assignment)
	}
	return size
}

func (h *Handler) describedGroup(id string, found *classic.Description, err error) kmsg.DescribeGroupsResponseGroup {
	row := kmsg.NewDescribeGroupsResponseGroup()
	row.Group, row.ErrorCode = id, errcode.OfGroup(err)
	switch {
	case err != nil:
		text := fmt.Sprintf("group %s: %s", loglimit.Text(id), h.groupMessage(err))
		row.ErrorMessage, row.State = &text, store.Dead
	case found == nil:
		row.State = store.Dead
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

// groupMessage returns the error message for a failure of the coordinator.
func (h *Handler) groupMessage(err error) string {
	return h.ErrorMessage(errcode.Code(errcode.OfGroup(err)), err)
}
