package admin

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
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
	case view.Version() < metadata.Version2:
		return nil, aclResult{errcode.SecurityDisabled, "ACLs are off: run `oncemq cluster finalize`, then `oncemq acl mode audit`"}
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
