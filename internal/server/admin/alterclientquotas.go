package admin

import (
	"context"
	"fmt"
	"slices"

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
	change quota.Change
	code   errcode.Code
	text   string
}

// AlterClientQuotas handles AlterClientQuotas v0-1 (KIP-546). Each entity is validated on its own,
// and its keys change together or not at all.
func (h *Handler) AlterClientQuotas(c *request.Call, req *kmsg.AlterClientQuotasRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	alterations := make([]quotaAlteration, len(req.Entries))
	seen := make(map[quota.Entity]*quotaAlteration)
	var valid []*quotaAlteration
	for i := range alterations {
		a := &alterations[i]
		var err error
		if a.change, err = parseQuotaChange(&req.Entries[i]); err != nil {
			a.code, a.text = errcode.InvalidRequest, errcode.Bound(err.Error())
		} else if first := seen[a.change.Entity]; first != nil {
			first.code, first.text = errcode.InvalidRequest, "duplicate entity in request"
			a.code, a.text = first.code, first.text
		} else {
			seen[a.change.Entity], valid = a, append(valid, a)
		}
	}
	valid = slices.DeleteFunc(valid, func(a *quotaAlteration) bool { return a.code != errcode.None })
	for chunk := range slices.Chunk(valid, quotaChangesMax) {
		h.alterQuotas(ctx, chunk, req.ValidateOnly)
	}
	const response, row, part = 16, 16, 8 // upper bounds on the fixed parts
	size := response
	for i := range alterations {
		size += row + len(alterations[i].text)
		for _, e := range req.Entries[i].Entity {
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
		for _, e := range req.Entries[i].Entity {
			row.Entity = append(row.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: e.Type, Name: e.Name})
		}
		return row
	})
}

// alterQuotas applies valid alterations with one command, or only checks that it would succeed.
func (h *Handler) alterQuotas(ctx context.Context, alterations []*quotaAlteration, validateOnly bool) {
	var command metadata.AlterQuotas
	for _, a := range alterations {
		command.Changes = append(command.Changes, a.change)
	}
	var err error
	if !validateOnly {
		err = h.Node.ChangeSecurity(ctx, &command)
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

// parseQuotaChange validates and converts one entry of a request.
func parseQuotaChange(entry *kmsg.AlterClientQuotasRequestEntry) (quota.Change, error) {
	var change quota.Change
	for _, e := range entry.Entity {
		if err := change.SetPart(e.Type, e.Name); err != nil {
			return change, err
		}
	}
	if err := change.Check(); err != nil {
		return change, err
	}
	change.Rates = make(map[string]float64)
	for _, op := range entry.Ops {
		kind, err := quota.ParseKind(op.Key)
		if err != nil {
			return change, err
		}
		if _, again := change.Rates[op.Key]; again {
			return change, fmt.Errorf("%w: duplicate key %s", quota.ErrInvalid, op.Key)
		}
		if change.Rates[op.Key] = 0; op.Remove {
			continue
		}
		if err := kind.Check(op.Value); err != nil {
			return change, err
		}
		change.Rates[op.Key] = op.Value
	}
	return change, nil
}
