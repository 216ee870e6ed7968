package server

import "github.com/twmb/franz-go/pkg/kmsg"

// deleteGroups answers DeleteGroups, version 0 to 3: each group by itself, with all its offsets.
func (s *Server) DeleteGroups(c *call, req *kmsg.DeleteGroupsRequest) error {
	errs := make([]error, len(req.Groups))
	const response, row = 16, 128 // more than the fixed parts of each
	size := response
	each(len(errs), func(i int) { errs[i] = s.coordinator.Delete(c.caller(), req.Groups[i]) })
	for _, id := range req.Groups {
		size += row + len(id)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrDeleteGroupsResponse()
		resp.Groups = make([]kmsg.DeleteGroupsResponseGroup, len(errs))
		for i, err := range errs {
			row := kmsg.NewDeleteGroupsResponseGroup()
			row.Group, row.ErrorCode = req.Groups[i], groupCode(err)
			if err != nil {
				text := err.Error()
				row.ErrorMessage = &text
			}
			resp.Groups[i] = row
		}
		return resp
	})
}
