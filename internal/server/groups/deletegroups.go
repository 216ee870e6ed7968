package groups

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DeleteGroups handles DeleteGroups v0-3. Each consumer group is deleted independently, with all
// its offsets.
func (h *Handler) DeleteGroups(c *request.Call, req *kmsg.DeleteGroupsRequest) error {
	errs := make([]error, len(req.Groups))
	const response, row = 16, 128 // upper bounds on the fixed parts
	size := response
	request.Parallel(len(errs), func(i int) { errs[i] = h.coordinator.Delete(callerOf(c), req.Groups[i]) })
	for _, id := range req.Groups {
		size += row + len(id)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrDeleteGroupsResponse()
		resp.Groups = make([]kmsg.DeleteGroupsResponseGroup, len(errs))
		for i, err := range errs {
			row := kmsg.NewDeleteGroupsResponseGroup()
			row.Group, row.ErrorCode = req.Groups[i], errcode.OfGroup(err)
			if err != nil {
				text := err.Error()
				row.ErrorMessage = &text
			}
			resp.Groups[i] = row
		}
		return resp
	})
}
