package groups

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// classicGroup is the only supported consumer group type (KIP-848).
const classicGroup = "classic"

// ListGroups handles ListGroups v0-5. It lists the consumer groups that this node coordinates and
// the client may describe; clients ask every node.
func (h *Handler) ListGroups(c *request.Call, req *kmsg.ListGroupsRequest) error {
	caller, done := h.readingCallerOf(c)
	defer done()
	listed, err := []store.Listed(nil), coordinator.ErrLoading
	if !h.hasLeaderlessOffsetsPartition() {
		listed, err = h.coordinator.List(caller)
	}
	wanted := make(map[string]bool)
	for _, state := range []string{store.Empty, classic.PreparingRebalance, classic.CompletingRebalance, store.Stable} {
		wanted[state] = matchesFilter(req.StatesFilter, state) && matchesFilter(req.TypesFilter, classicGroup)
	}
	guard := c.Guard(c.Ctx)
	listed = slices.DeleteFunc(listed, func(g store.Listed) bool { return !wanted[g.State] || !guard.ListsGroup(g.Group) })
	const response, row = 16, 40 // upper bounds on the fixed parts
	size := response
	for i := range listed {
		size += row + len(listed[i].Group) + len(listed[i].ProtocolType)
	}
	resp := kmsg.NewPtrListGroupsResponse()
	if resp.ErrorCode = errcode.OfGroup(err); size > responseBytesMax {
		resp.ErrorCode = int16(errcode.InvalidRequest) // only a narrower filter helps
	}
	if resp.ErrorCode != int16(errcode.None) {
		return c.Reply(response, func() kmsg.Response { return resp })
	}
	return request.ReplyRows(c, size, resp, &resp.Groups, len(listed), func(i int) kmsg.ListGroupsResponseGroup {
		row, g := kmsg.NewListGroupsResponseGroup(), listed[i]
		row.Group, row.ProtocolType, row.GroupState, row.GroupType = g.Group, g.ProtocolType, g.State, classicGroup
		return row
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
