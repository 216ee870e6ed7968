package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// What DescribeAcls, CreateAcls and DeleteAcls share.

// aclFixedBytes is an upper bound on the fixed part of a response, a result or an ACL.
const aclFixedBytes = 32

// aclResult is an error code with its message. The zero value is success.
type aclResult struct {
	code errcode.Code
	text string
}

func (r aclResult) size() int { return aclFixedBytes + len(r.text) }

func (r aclResult) message() *string { return errorMessage(r.code, r.text) }

// aclResultOf returns the result for err, which may be nil.
func (h *Handler) aclResultOf(err error) (r aclResult) {
	if err != nil {
		r.code, r.text = h.changeFailure(err, "the change may still take effect")
	}
	return r
}

// currentACLs returns the confirmed ACLs, or an error for the whole request. A cluster without a
// mode, an ACL or a super user responds like a Kafka broker without an authorizer, so that nobody
// takes it for protected. Tools that list ACLs take that error for "there are none".
func (h *Handler) currentACLs(ctx context.Context) (*acl.Set, aclResult) {
	err := h.Node.Refresh(ctx)
	switch view := h.Node.Topics(); {
	case err != nil:
		return nil, aclResult{errcode.RequestTimedOut, msgUnconfirmed}
	case !view.HasACLMode() && view.ACLs().Len() == 0 && view.FirstAdmin() == "" && len(h.Config.SuperUsers) == 0:
		return nil, aclResult{errcode.SecurityDisabled, "ACLs are off: run `oncemq acl mode audit` first"}
	default:
		return view.ACLs(), aclResult{}
	}
}

// aclPattern returns the pattern type of an ACL or a filter. v0 has only literal patterns.
func aclPattern(version int16, pattern kmsg.ACLResourcePatternType) acl.PatternType {
	if version == 0 {
		return acl.Literal
	}
	return acl.PatternType(pattern)
}

func aclFilter(version int16, f kmsg.DeleteACLsRequestFilter) acl.Filter {
	return acl.Filter{
		Type: acl.ResourceType(f.ResourceType), Name: f.ResourceName, Pattern: aclPattern(version, f.ResourcePatternType),
		Principal: f.Principal, Host: f.Host, Operation: acl.Operation(f.Operation), Permission: acl.Permission(f.PermissionType),
	}
}

// aclChange is the creation or deletion of one ACL.
type aclChange struct {
	acl.ACL
	result aclResult
}

// commitACLs commits the changes that have no error yet, and audits all. Many changes take several
// commands. Those with the permission first, which narrow access, go first, and a failure ends the
// request, so that no client ever has more access than both before and after.
func (h *Handler) commitACLs(ctx context.Context, c *request.Call, changes []aclChange, first acl.Permission, command func([]acl.ACL) metadata.Command) {
	var narrowing, widening []*aclChange
	for i := range changes {
		switch change := &changes[i]; {
		case change.result.code != errcode.None:
		case change.Permission == first:
			narrowing = append(narrowing, change)
		default:
			widening = append(widening, change)
		}
	}
	var result aclResult
	for chunk := range slices.Chunk(append(narrowing, widening...), metadata.ACLsPerCommandMax) {
		list := make([]acl.ACL, len(chunk))
		for i, change := range chunk {
			list[i] = change.ACL
		}
		if result.code == errcode.None {
			result = h.aclResultOf(h.Node.Execute(ctx, command(list)))
		}
		for _, change := range chunk {
			change.result = result
		}
	}
	for i := 0; h.Config.Audit != nil && i < len(changes); i++ {
		c.AuditChange(changes[i].Resource.String(), changes[i].String(), changes[i].result.code)
	}
}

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
		changes[i] = aclChange{a, whole}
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

// aclModes handles package adminapi's operations on the ACL mode, for one call.
type aclModes struct{ c *request.Call }

func (m aclModes) describe(ctx context.Context, _ struct{}) (adminapi.ACLMode, error) {
	err := m.c.Env.Node.Refresh(ctx)
	return m.current(ctx), err
}

func (m aclModes) set(ctx context.Context, a adminapi.ACLModeArguments) (adminapi.ACLMode, error) {
	command := &metadata.SetACLMode{Mode: acl.Mode(a.Mode)}
	if err := command.Mode.Check(); err != nil {
		return adminapi.ACLMode{}, err
	}
	if g := m.c.Guard(ctx); !slices.Contains(m.c.Env.Config.SuperUsers, m.c.Session.Principal) {
		command.Caller = new(g.Client())

		// The command has no user groups, so the rights of those are checked here.
		if who := g.Client(); who.Groups != "" && g.View.ACLs().Allowed(who, acl.Cluster).Has(acl.Alter) {
			command.Caller = nil
		}
	}
	if err := m.c.Env.Node.Execute(ctx, command); err != nil {
		return adminapi.ACLMode{}, err
	}
	m.c.Env.Log.Info("ACL mode set", "mode", a.Mode, "principal", m.c.Session.Principal)
	return m.current(ctx), nil
}

func (m aclModes) current(ctx context.Context) adminapi.ACLMode {
	g := m.c.Guard(ctx)
	mode := adminapi.ACLMode{Mode: string(g.View.ACLMode()), ACLs: g.View.ACLs().Len(), Principal: string(m.c.Session.Principal), SuperUser: g.SuperUser()}
	for _, p := range append([]security.Principal{g.View.FirstAdmin()}, m.c.Env.Config.SuperUsers...) {
		if p != "" && !slices.Contains(mode.SuperUsers, string(p)) {
			mode.SuperUsers = append(mode.SuperUsers, string(p))
		}
	}
	return mode
}
