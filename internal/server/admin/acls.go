package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The ACL APIs respond like a Kafka broker without an authorizer. Tools that list ACLs take that
// error for "there are none", but fail if the APIs are missing.
const (
	msgNoACLs = "OnceMQ has no authorizer and does not support ACLs"
	// aclResultBytes is an upper bound on a response without results, and on each result.
	aclResultBytes = 16 + len(msgNoACLs)
)

// DescribeACLs handles DescribeAcls v0-3 with SECURITY_DISABLED.
func (h *Handler) DescribeACLs(c *request.Call, _ *kmsg.DescribeACLsRequest) error {
	return c.Reply(aclResultBytes, func() kmsg.Response {
		return &kmsg.DescribeACLsResponse{ErrorCode: int16(errcode.SecurityDisabled), ErrorMessage: new(msgNoACLs)}
	})
}

// CreateACLs handles CreateAcls v0-3 with SECURITY_DISABLED for each ACL.
func (h *Handler) CreateACLs(c *request.Call, req *kmsg.CreateACLsRequest) error {
	resp, n := kmsg.NewPtrCreateACLsResponse(), len(req.Creations)
	row := kmsg.CreateACLsResponseResult{ErrorCode: int16(errcode.SecurityDisabled), ErrorMessage: new(msgNoACLs)}
	return request.ReplyRows(c, (n+1)*aclResultBytes, resp, &resp.Results, n, func(int) kmsg.CreateACLsResponseResult { return row })
}

// DeleteACLs handles DeleteAcls v0-3 with SECURITY_DISABLED for each filter.
func (h *Handler) DeleteACLs(c *request.Call, req *kmsg.DeleteACLsRequest) error {
	resp, n := kmsg.NewPtrDeleteACLsResponse(), len(req.Filters)
	row := kmsg.DeleteACLsResponseResult{ErrorCode: int16(errcode.SecurityDisabled), ErrorMessage: new(msgNoACLs)}
	return request.ReplyRows(c, (n+1)*aclResultBytes, resp, &resp.Results, n, func(int) kmsg.DeleteACLsResponseResult { return row })
}
