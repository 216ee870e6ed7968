package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// userRowBytes is an upper bound on a user in a response, without its name and a variable message.
const userRowBytes = 96

// DescribeUserScramCredentials handles DescribeUserScramCredentials v0 (KIP-554). A request without
// users describes all. It returns only mechanisms and iterations.
func (h *Handler) DescribeUserScramCredentials(c *request.Call, req *kmsg.DescribeUserSCRAMCredentialsRequest) error {
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	if err := h.Node.Refresh(c.Ctx); err != nil {
		code, text := h.changeFailure(err, "try again")
		resp.ErrorCode, resp.ErrorMessage = int16(code), &text
		return c.Reply(userRowBytes+len(text), func() kmsg.Response { return resp })
	}
	users := h.Node.Topics().Users()
	var names []string
	asked := make(map[string]int, len(req.Users))
	for _, u := range req.Users {
		asked[u.Name]++
		if asked[u.Name] == 1 {
			names = append(names, u.Name)
		}
	}
	if len(names) == 0 {
		for _, u := range users.All() {
			names = append(names, u.Name)
		}
	}
	size := userRowBytes
	for _, name := range names {
		size += userRowBytes + len(name)
	}
	return request.ReplyRows(c, size, resp, &resp.Results, len(names), func(i int) kmsg.DescribeUserSCRAMCredentialsResponseResult {
		row := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: names[i]}
		switch user := users.ByName(row.User); {
		case asked[row.User] > 1:
			row.ErrorCode, row.ErrorMessage = int16(errcode.DuplicateResource), new("user is named twice in the request")
		case user == nil:
			row.ErrorCode, row.ErrorMessage = int16(errcode.ResourceNotFound), new("user does not exist")
		default:
			for _, credential := range user.Credentials {
				row.CredentialInfos = append(row.CredentialInfos, kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{
					Mechanism: int8(credential.Mechanism), Iterations: credential.Iterations,
				})
			}
		}
		return row
	})
}
