package groups

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ListGroups handles ListGroups v0-5. It lists the consumer groups that this node coordinates and
// the client may describe; clients ask every node.
func (h *Handler) ListGroups(c *request.Call, req *kmsg.ListGroupsRequest) error {
	caller, done := h.readingCallerOf(c)
	defer done()
	listed, err := []store.Listed(nil), coordinator.ErrLoading
	if !h.hasLeaderlessOffsetsPartition() {
		listed, err = h.coordinator.List(caller)
	}
	wantsState, wantsType := filterOf(req.StatesFilter), filterOf(req.TypesFilter)
	guard := c.Guard(c.Ctx)
	listed = slices.DeleteFunc(listed, func(g store.Listed) bool {
		return !wantsState(g.State) || !wantsType(g.Type) || !guard.ListsGroup(g.Group)
	})
	const response, row = 16, 48 // upper bounds on the fixed parts
	size := response
	for i := range listed {
		size += row + len(listed[i].Group) + len(listed[i].ProtocolType)
	}
	resp := kmsg.NewPtrListGroupsResponse()
	resp.ErrorCode = errcode.OfGroup(err)
	if size > responseBytesMax {
		resp.ErrorCode = int16(errcode.InvalidRequest) // only a narrower filter helps
	}
	if resp.ErrorCode != int16(errcode.None) {
		return c.Reply(response, func() kmsg.Response { return resp })
	}
	return request.ReplyRows(c, size, resp, &resp.Groups, len(listed), func(i int) kmsg.ListGroupsResponseGroup {
		row, g := kmsg.NewListGroupsResponseGroup(), listed[i]
		row.Group, row.ProtocolType, row.GroupState, row.GroupType = g.Group, g.ProtocolType, g.State, g.Type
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

// filterOf returns a function that reports whether filter is empty or contains a value, ignoring
// case. It searches a long filter only once for each of the few states and types.
func filterOf(filter []string) func(value string) bool {
	known := make(map[string]bool)
	return func(value string) bool {
		wanted, ok := known[value]
		if !ok {
			wanted = len(filter) == 0 || slices.ContainsFunc(filter, func(f string) bool { return strings.EqualFold(f, value) })
			known[value] = wanted
		}
		return wanted
	}
}
