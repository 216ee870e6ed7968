package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DeleteGroups handles DeleteGroups v0-3. Each consumer group is deleted independently, with all
// its offsets. A duplicate gets one row.
func (h *Handler) DeleteGroups(c *request.Call, req *kmsg.DeleteGroupsRequest) error {
	ids := distinct(req.Groups)
	guard := c.Guard(c.Ctx)
	results := forAuthorized(&guard, ids, itself, func(ids []string) []coordinator.Result[struct{}] {
		return h.coordinator.Delete(callerOf(c), ids)
	})
	const response, row = 16, 16 // upper bounds on the fixed parts
	size := response
	for i, id := range ids {
		if size += row + len(id); results[i].Err != nil {
			size += len(h.groupMessage(results[i].Err))
		}
	}
	resp := kmsg.NewPtrDeleteGroupsResponse()
	return request.ReplyRows(c, size, resp, &resp.Groups, len(ids), func(i int) kmsg.DeleteGroupsResponseGroup {
		row, err := kmsg.NewDeleteGroupsResponseGroup(), results[i].Err
		row.Group, row.ErrorCode = ids[i], errcode.OfGroup(err)
		if err != nil {
			row.ErrorMessage = new(h.groupMessage(err))
		}
		return row
	})
}

// distinct removes repeated IDs in place and keeps the order.
func distinct(ids []string) []string {
	seen := make(map[string]bool, len(ids))
	return slices.DeleteFunc(ids, func(id string) bool {
		repeated := seen[id]
		seen[id] = true
		return repeated
	})
}
