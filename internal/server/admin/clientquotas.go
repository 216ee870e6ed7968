package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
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
	const response, entry = 32, 256 // upper bounds on the fixed parts
	if code != errcode.None {
		resp.ErrorCode, resp.ErrorMessage = int16(code), &text
		return c.Reply(response+len(text), func() kmsg.Response { return resp })
	}
	for _, f := range req.Components {
		if f.EntityType == quota.TypeIP && f.Match != nil {
			*f.Match = quota.CanonicalIP(*f.Match)
		}
	}
	quotas := h.Node.Topics().Quotas()
	entities := slices.DeleteFunc(quotas.Entities(), func(e quota.Entity) bool { return !matchesQuotaFilter(e, req) })
	size := response
	for _, e := range entities {
		size += entry + len(e.User.Name) + len(e.ClientID.Name) + len(e.IP.Name)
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
		case !slices.Contains(quota.Types, f.EntityType):
			return errcode.UnsupportedVersion, fmt.Sprintf("unknown entity type %.64q: must be user, client-id or ip", f.EntityType)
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
		if !part.IsSet() || f.MatchType == kmsg.QuotasMatchTypeDefault && !part.Default ||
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

// quotaChangesMax limits the entities of one metadata command.
const quotaChangesMax = 250

// quotaAlteration is the request to change the quotas of one entity.
type quotaAlteration struct {
	requested *kmsg.AlterClientQuotasRequestEntry
	change    quota.Change
	code      errcode.Code
	text      string
}

// AlterClientQuotas handles AlterClientQuotas v0-1 (KIP-546). Each entity is validated on its own,
// and its keys change together or not at all. A duplicate entity gets one row.
func (h *Handler) AlterClientQuotas(c *request.Call, req *kmsg.AlterClientQuotasRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	alterations := listQuotaAlterations(req)
	valid := slices.DeleteFunc(slices.Clone(alterations), func(a *quotaAlteration) bool {
		return a.code != errcode.None || len(a.change.Rates) == 0
	})
	for chunk := range slices.Chunk(valid, quotaChangesMax) {
		h.alterQuotas(ctx, chunk, req.ValidateOnly)
	}
	for _, a := range alterations {
		if !req.ValidateOnly && h.Config.Audit != nil {
			a.audit(c)
		}
	}
	const response, row, part = 16, 16, 8 // upper bounds on the fixed parts
	size := response
	for i := range alterations {
		size += row + len(alterations[i].text)
		for _, e := range alterations[i].requested.Entity {
			if size += part + len(e.Type); e.Name != nil {
				size += len(*e.Name)
			}
		}
	}
	resp := kmsg.NewPtrAlterClientQuotasResponse()
	return request.ReplyRows(c, size, resp, &resp.Entries, len(alterations), func(i int) kmsg.AlterClientQuotasResponseEntry {
		row := kmsg.AlterClientQuotasResponseEntry{ErrorCode: int16(alterations[i].code)}
		row.ErrorMessage = errorMessage(alterations[i].code, alterations[i].text)
		for _, e := range alterations[i].requested.Entity {
			row.Entity = append(row.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: e.Type, Name: e.Name})
		}
		return row
	})
}

// listQuotaAlterations validates the entries of a request, and rejects entities that are listed
// repeatedly.
func listQuotaAlterations(req *kmsg.AlterClientQuotasRequest) (alterations []*quotaAlteration) {
	seen := make(map[quota.Entity]*quotaAlteration)
	for i := range req.Entries {
		a := &quotaAlteration{requested: &req.Entries[i]}
		err := a.parseEntity()
		if err == nil {
			if first := seen[a.change.Entity]; first != nil {
				first.code, first.text = errcode.InvalidRequest, "duplicate entity in request"
				continue
			}
			seen[a.change.Entity], err = a, a.parseRates()
		}
		if err != nil {
			a.code, a.text = errcode.InvalidRequest, errcode.Bound(err.Error())
		}
		alterations = append(alterations, a)
	}
	return alterations
}

// alterQuotas applies valid alterations with one command, or only checks that it would succeed.
func (h *Handler) alterQuotas(ctx context.Context, alterations []*quotaAlteration, validateOnly bool) {
	var command metadata.AlterQuotas
	for _, a := range alterations {
		command.Changes = append(command.Changes, a.change)
	}
	var err error
	if validateOnly {
		err = command.Validate(h.Node.Topics())
	} else {
		err = h.Node.Execute(ctx, &command)
	}
	if err == nil {
		return
	}
	code, text := h.changeFailure(err, "the quotas may still change: describe them to find out")
	for _, a := range alterations {
		a.code, a.text = code, text
	}
}

func (a *quotaAlteration) parseEntity() error {
	for _, e := range a.requested.Entity {
		if err := a.change.SetPart(e.Type, e.Name); err != nil {
			return err
		}
	}
	return a.change.Check()
}

func (a *quotaAlteration) parseRates() error {
	a.change.Rates = make(map[string]float64)
	for _, op := range a.requested.Ops {
		kind, err := a.change.Kind(op.Key)
		if err != nil && op.Remove {
			continue // the entity cannot have this quota
		}
		if err != nil {
			return err
		}
		if _, again := a.change.Rates[op.Key]; again {
			return fmt.Errorf("%w: duplicate key %s", quota.ErrInvalid, op.Key)
		}
		a.change.Rates[op.Key] = 0
		if op.Remove {
			continue
		}
		if err := kind.Check(op.Value); err != nil {
			return err
		}
		a.change.Rates[op.Key] = op.Value
	}
	return nil
}

// audit records the alteration with its entity and rates, where 0 is a removal.
func (a *quotaAlteration) audit(c *request.Call) {
	var parts, rates []string
	for entityType, name := range a.change.Parts() {
		parts = append(parts, entityType+"="+*cmp.Or(name, new("<default>")))
	}
	for _, key := range slices.Sorted(maps.Keys(a.change.Rates)) {
		rates = append(rates, key+"="+strconv.FormatFloat(a.change.Rates[key], 'f', -1, 64))
	}
	c.AuditChange("ClientQuota:"+errcode.Bound(strings.Join(parts, ",")), strings.Join(rates, ","), a.code)
}
