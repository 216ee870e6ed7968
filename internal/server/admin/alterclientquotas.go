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
	valid := slices.DeleteFunc(slices.Clone(alterations), func(a *quotaAlteration) bool { return a.code != errcode.None })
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
		if row.ErrorCode != 0 {
			row.ErrorMessage = &alterations[i].text
		}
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
	if !validateOnly {
		err = h.Node.Execute(ctx, &command)
	} else if view := h.Node.Topics(); view.Version() < metadata.Version2 {
		err = metadata.ErrNotFinalized
	} else {
		_, err = view.Quotas().With(command.Changes)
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
		kind, err := quota.ParseKind(op.Key)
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
