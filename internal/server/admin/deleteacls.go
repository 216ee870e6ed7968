package admin

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// tooManyMatches rejects the filters of a request that has already matched as much as a cluster can
// hold. Only filters that overlap get there.
var tooManyMatches = aclResult{errcode.InvalidRequest, "filters match too many ACLs: send fewer at a time"}

// DeleteACLs handles DeleteAcls v0-3 (KIP-140, KIP-290). It deletes the ACLs that the filters match
// when the request starts. As in Kafka, an ACL is reported for each filter that matches it.
func (h *Handler) DeleteACLs(c *request.Call, req *kmsg.DeleteACLsRequest) error {
	ctx, cancel := h.alterContext(c, h.Node.Topics().ACLs().Len())
	defer cancel()
	acls, whole := h.currentACLs(ctx)
	var matches aclMatches
	results, ends := make([]aclResult, len(req.Filters)), make([]int, len(req.Filters)+1)
	for i, requested := range req.Filters {
		results[i] = whole
		if whole.code == errcode.None {
			results[i] = matches.add(ctx, h, acls, aclFilter(c.Version(), requested))
		}
		ends[i+1] = len(matches.list)
	}
	h.commitACLs(ctx, c, matches.list, acl.Allow, func(list []acl.ACL) metadata.Command { return &metadata.DeleteACLs{ACLs: list} })
	size := aclFixedBytes + matches.bytes
	for i := range results {
		size += results[i].size()
	}
	for i := range matches.list {
		size += matches.list[i].result.size()
	}
	resp := kmsg.NewPtrDeleteACLsResponse()
	return request.ReplyRows(c, size, resp, &resp.Results, len(results), func(i int) kmsg.DeleteACLsResponseResult {
		row := kmsg.DeleteACLsResponseResult{ErrorCode: int16(results[i].code), ErrorMessage: results[i].message()}
		for _, m := range matches.list[ends[i]:ends[i+1]] {
			row.MatchingACLs = append(row.MatchingACLs, kmsg.DeleteACLsResponseResultMatchingACL{
				ErrorCode: int16(m.result.code), ErrorMessage: m.result.message(),
				ResourceType: kmsg.ACLResourceType(m.Type), ResourceName: m.Name, ResourcePatternType: kmsg.ACLResourcePatternType(m.Pattern),
				Principal: string(m.Principal), Host: m.Host, Operation: kmsg.ACLOperation(m.Operation), PermissionType: kmsg.ACLPermissionType(m.Permission),
			})
		}
		return row
	})
}

// aclMatches holds what the filters of one request match, filter by filter.
type aclMatches struct {
	list  []aclChange
	bytes int
	full  bool
}

// add appends all ACLs that a filter matches, or none if the result is an error.
func (m *aclMatches) add(ctx context.Context, h *Handler, acls *acl.Set, filter acl.Filter) aclResult {
	if err := cmp.Or(filter.Check(), ctx.Err()); err != nil {
		return h.aclResultOf(err)
	}
	if m.full {
		return tooManyMatches
	}
	list, bytes := m.list, m.bytes
	for a := range acls.Matching(filter) {
		list, bytes = append(list, aclChange{ACL: a}), bytes+a.Bytes()
		m.full = len(list) > metadata.ACLsMax || bytes > metadata.ACLBytesMax
		if m.full {
			return tooManyMatches
		}
	}
	m.list, m.bytes = list, bytes
	return aclResult{}
}
