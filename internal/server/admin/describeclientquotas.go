package admin

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DescribeClientQuotas handles DescribeClientQuotas v0-1 (KIP-546). It returns the quotas that are
// set on the matching entities, not those that apply to them through a default.
func (h *Handler) DescribeClientQuotas(c *request.Call, req *kmsg.DescribeClientQuotasRequest) error {
	code, text := checkQuotaFilter(req.Components)
	if code == errcode.None && h.Node.Refresh(c.Ctx) != nil {
		code, text = errcode.RequestTimedOut, "this node cannot confirm that its metadata is current"
	}
	resp := kmsg.NewPtrDescribeClientQuotasResponse()
	const response, entry = 32, 192 // upper bounds on the fixed parts
	if code != errcode.None {
		resp.ErrorCode, resp.ErrorMessage = int16(code), &text
		return c.Reply(response+len(text), func() kmsg.Response { return resp })
	}
	quotas := h.Node.Topics().Quotas()
	entities := slices.DeleteFunc(quotas.Entities(), func(e quota.Entity) bool { return !matchesQuotaFilter(e, req) })
	size := response
	for _, e := range entities {
		size += entry + len(e.User.Name) + len(e.ClientID.Name)
	}
	return c.Reply(size, func() kmsg.Response {
		resp.Entries = make([]kmsg.DescribeClientQuotasResponseEntry, len(entities))
		for i, e := range entities {
			resp.Entries[i] = quotaEntry(e, quotas.Rates(e))
		}
		return resp
	})
}

// checkQuotaFilter validates a filter with Kafka's error codes.
func checkQuotaFilter(components []kmsg.DescribeClientQuotasRequestComponent) (errcode.Code, string) {
	seen := make(map[string]bool)
	for _, f := range components {
		switch {
		case f.EntityType == "":
			return errcode.InvalidRequest, "empty entity type"
		case seen[f.EntityType]:
			return errcode.InvalidRequest, "duplicate entity type " + f.EntityType
		case f.EntityType != quota.TypeUser && f.EntityType != quota.TypeClientID && f.EntityType != quota.TypeIP:
			return errcode.UnsupportedVersion, fmt.Sprintf("unknown entity type %.64q: must be user or client-id", f.EntityType)
		case f.MatchType < kmsg.QuotasMatchTypeExact || f.MatchType > kmsg.QuotasMatchTypeAny:
			return errcode.InvalidRequest, fmt.Sprintf("unknown match type %d", f.MatchType)
		case (f.MatchType == kmsg.QuotasMatchTypeExact) != (f.Match != nil):
			return errcode.InvalidRequest, "an exact match needs a name, and no other match may have one"
		}
		seen[f.EntityType] = true
	}
	if seen[quota.TypeIP] && len(seen) > 1 {
		return errcode.InvalidRequest, "entity type ip cannot be combined with user or client-id"
	}
	return errcode.None, ""
}

// matchesQuotaFilter reports whether an entity has a match for each component of a valid filter,
// and, if that is strict, no other part.
func matchesQuotaFilter(e quota.Entity, req *kmsg.DescribeClientQuotasRequest) bool {
	for _, f := range req.Components {
		part := e.Part(f.EntityType)
		if part == nil || !part.IsSet() || f.MatchType == kmsg.QuotasMatchTypeDefault && !part.Default ||
			f.Match != nil && *part != (quota.Part{Name: *f.Match}) {
			return false
		}
		*part = quota.Part{}
	}
	return !req.Strict || e == quota.Entity{}
}

func quotaEntry(e quota.Entity, rates quota.Rates) (entry kmsg.DescribeClientQuotasResponseEntry) {
	for entityType, name := range e.Parts() {
		entry.Entity = append(entry.Entity, kmsg.DescribeClientQuotasResponseEntryEntity{Type: entityType, Name: name})
	}
	for kind, rate := range rates {
		if rate != 0 {
			entry.Values = append(entry.Values, kmsg.DescribeClientQuotasResponseEntryValue{Key: quota.Kind(kind).String(), Value: rate})
		}
	}
	return entry
}
