package groups

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// classicGroup is the only supported consumer group type (KIP-848).
const classicGroup = "classic"

// ListGroups handles ListGroups v0-5. It lists the consumer groups that this node coordinates;
// clients ask every node.
func (h *Handler) ListGroups(c *request.Call, req *kmsg.ListGroupsRequest) error {
	listed, err := []classic.Listed(nil), coordinator.ErrLoading
	if !h.hasLeaderlessOffsetsPartition() {
		listed, err = h.coordinator.List(callerOf(c))
	}
	listed = slices.DeleteFunc(listed, func(g classic.Listed) bool {
		return !matchesFilter(req.StatesFilter, g.State) || !matchesFilter(req.TypesFilter, classicGroup)
	})
	const response, row = 16, 64 // upper bounds on the fixed parts
	size := response
	for i := range listed {
		size += row + len(listed[i].Group) + len(listed[i].ProtocolType)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrListGroupsResponse()
		resp.ErrorCode = errcode.OfGroup(err)
		resp.Groups = make([]kmsg.ListGroupsResponseGroup, len(listed))
		for i, g := range listed {
			row := kmsg.NewListGroupsResponseGroup()
			row.Group, row.ProtocolType, row.GroupState, row.GroupType = g.Group, g.ProtocolType, g.State, classicGroup
			resp.Groups[i] = row
		}
		return resp
	})
}

// hasLeaderlessOffsetsPartition reports whether a partition of __consumer_offsets has no known
// leader, so that no node would list its consumer groups. It ignores partitions that are offline on
// this node.
func (h *Handler) hasLeaderlessOffsetsPartition() bool {
	topic, ok := h.Node.Topics().ByName(metadata.OffsetsTopic)
	for i := int32(0); ok && int(i) < len(topic.Partitions); i++ {
		if p, here := h.Node.Partition(topic.ID, i); (!here || p.Status().Offline == nil) && !h.Node.Leadership(topic, i).Ready {
			return true
		}
	}
	return false
}

// matchesFilter reports whether filter is empty or contains value, ignoring case.
func matchesFilter(filter []string, value string) bool {
	return len(filter) == 0 || slices.ContainsFunc(filter, func(f string) bool { return strings.EqualFold(f, value) })
}
