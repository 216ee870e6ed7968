package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// CreateACLs handles CreateAcls v0-3 (KIP-140, KIP-290). An invalid ACL fails alone, and one that
// exists succeeds.
func (h *Handler) CreateACLs(c *request.Call, req *kmsg.CreateACLsRequest) error {
	ctx, cancel := h.alterContext(c, len(req.Creations))
	defer cancel()
	_, whole := h.currentACLs(ctx)
	changes := make([]aclChange, len(req.Creations))
	for i, r := range req.Creations {
		a := acl.ACL{
			Resource: acl.Resource{Type: acl.ResourceType(r.ResourceType), Name: r.ResourceName}, Pattern: aclPattern(c.Version(), r.ResourcePatternType),
			Principal: security.Principal(r.Principal), Host: r.Host, Operation: acl.Operation(r.Operation), Permission: acl.Permission(r.PermissionType),
		}
		changes[i] = (aclChange{a, whole})
		if whole.code == errcode.None {
			changes[i].result = h.aclResultOf(a.Check())
		}
	}
	h.commitACLs(ctx, c, changes, acl.Deny, func(list []acl.ACL) metadata.Command { return &metadata.CreateACLs{ACLs: list} })
	size := aclFixedBytes
	for i := range changes {
		size += changes[i].result.size()
	}
	resp := kmsg.NewPtrCreateACLsResponse()
	return request.ReplyRows(c, size, resp, &resp.Results, len(changes), func(i int) kmsg.CreateACLsResponseResult {
		return kmsg.CreateACLsResponseResult{ErrorCode: int16(changes[i].result.code), ErrorMessage: changes[i].result.message()}
	})
}
