package admin

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DescribeACLs handles DescribeAcls v0-3 (KIP-140, KIP-290). The response includes every change that
// was committed before the request.
func (h *Handler) DescribeACLs(c *request.Call, req *kmsg.DescribeACLsRequest) error {
	filter := aclFilter(c.Version(), kmsg.DeleteACLsRequestFilter{
		ResourceType: req.ResourceType, ResourceName: req.ResourceName, ResourcePatternType: req.ResourcePatternType,
		Principal: req.Principal, Host: req.Host, Operation: req.Operation, PermissionType: req.PermissionType,
	})
	resp := kmsg.NewPtrDescribeACLsResponse()
	acls, result := h.currentACLs(c.Ctx)
	if result = cmp.Or(result, h.aclResultOf(filter.Check())); result.code != errcode.None {
		resp.ErrorCode, resp.ErrorMessage = int16(result.code), result.message()
		return c.Reply(result.size(), func() kmsg.Response { return resp })
	}
	size := aclFixedBytes
	for a := range acls.Matching(filter) {
		size += aclFixedBytes + a.Bytes()
	}
	return c.Reply(size, func() kmsg.Response {
		found := slices.Collect(acls.Matching(filter))
		byPattern := func(a, b acl.ACL) int {
			return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Pattern, b.Pattern))
		}
		slices.SortStableFunc(found, byPattern)
		for i, a := range found {
			if i == 0 || byPattern(a, found[i-1]) != 0 {
				resp.Resources = append(resp.Resources, kmsg.DescribeACLsResponseResource{
					ResourceType: kmsg.ACLResourceType(a.Type), ResourceName: a.Name, ResourcePatternType: kmsg.ACLResourcePatternType(a.Pattern),
				})
			}
			last := &resp.Resources[len(resp.Resources)-1]
			last.ACLs = append(last.ACLs, kmsg.DescribeACLsResponseResourceACL{
				Principal: string(a.Principal), Host: a.Host, Operation: kmsg.ACLOperation(a.Operation), PermissionType: kmsg.ACLPermissionType(a.Permission),
			})
		}
		return resp
	})
}
