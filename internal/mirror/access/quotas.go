package access

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// quotaKey identifies one rate of an entity.
type quotaKey struct {
	entity quota.Entity
	kind   quota.Kind
}

func (k quotaKey) String() string {
	return fmt.Sprintf("%v of %s", k.kind, adminclient.EntityQuotas{Entity: maps.Collect(k.entity.Parts())}.Name())
}

func (k quotaKey) compare(other quotaKey) int {
	return cmp.Or(k.entity.Compare(other.entity), cmp.Compare(k.kind, other.kind))
}

// limitsCopier reports whether the quota names the copier, whose principal is self.
func (k quotaKey) limitsCopier(self string) bool {
	user := quota.Part{Name: strings.TrimPrefix(self, "User:")}
	return k.entity.ClientID.Name == adminapi.CopierClientID || k.entity.User == user
}

// rates holds the quotas of a cluster. In a change, 0 deletes a quota.
type rates map[quotaKey]float64

// CheckQuotas returns an error for each quota that OnceMQ cannot take.
func CheckQuotas(list []adminclient.EntityQuotas) []error {
	_, rejected := parseQuotas(list)
	return rejected
}

func parseQuotas(list []adminclient.EntityQuotas) (valid rates, rejected []error) {
	valid = make(rates)
	for _, e := range list {
		for _, name := range slices.Sorted(maps.Keys(e.Quotas)) {
			key, err := parseQuota(e, name)
			if err != nil {
				rejected = append(rejected, fmt.Errorf("%s of %s: %w", name, e.Name(), err))
				continue
			}
			valid[key] = e.Quotas[name]
		}
	}
	return valid, rejected
}

func parseQuota(e adminclient.EntityQuotas, name string) (key quotaKey, err error) {
	for _, entityType := range slices.Sorted(maps.Keys(e.Entity)) {
		if err := key.entity.SetPart(entityType, e.Entity[entityType]); err != nil {
			return key, err
		}
	}
	if key.kind, err = key.entity.Kind(name); err != nil {
		return key, err
	}
	return key, cmp.Or(key.entity.Check(), key.kind.Check(e.Quotas[name]))
}

// planQuotas is planACLs for quotas. self is the copier's principal, even if it is a super user.
func planQuotas(source, destination rates, seen map[quotaKey]bool, self string) (changes rates, extra []quotaKey, notes []note) {
	changes = make(rates)
	maps.DeleteFunc(seen, func(key quotaKey, _ bool) bool { return source[key] == 0 && destination[key] == 0 })

	for _, key := range slices.SortedFunc(maps.Keys(source), quotaKey.compare) {
		seen[key] = true
		switch {
		case source[key] == destination[key]:
		case key.limitsCopier(self):
			notes = append(notes, note{noteOwn, key.String()})
		default:
			changes[key] = source[key]
		}
	}

	for _, key := range slices.SortedFunc(maps.Keys(destination), quotaKey.compare) {
		switch {
		case source[key] != 0, key.limitsCopier(self):
		case seen[key]:
			changes[key] = 0
		default:
			extra = append(extra, key)
			notes = append(notes, note{noteExtra, key.String()})
		}
	}

	// A default quota can keep the copier from ever catching up, so the operator must learn of it.
	result := make(rates)
	maps.Copy(result, destination)
	maps.Copy(result, changes)
	for _, kind := range []quota.Kind{quota.ProducedBytes, quota.RequestTime} {
		if key := result.ofCopier(kind, self); source[key] != 0 && !key.limitsCopier(self) {
			notes = append(notes, note{noteThrottled, key.String()})
		}
	}
	return changes, extra, notes
}

// ofCopier returns the quota of a kind that applies to the copier, or the zero value if none does.
func (r rates) ofCopier(kind quota.Kind, self string) quotaKey {
	for _, user := range []quota.Part{{Name: strings.TrimPrefix(self, "User:")}, {Default: true}, {}} {
		for _, id := range []quota.Part{{Name: adminapi.CopierClientID}, {Default: true}, {}} {
			if key := (quotaKey{quota.Entity{User: user, ClientID: id}, kind}); r[key] != 0 {
				return key
			}
		}
	}
	return quotaKey{}
}

// quotaPlan has the results of planQuotas.
type quotaPlan struct {
	changes rates
	extra   []quotaKey
	notes   []note
}

func (c *Comparer) planQuotas(ctx context.Context, self string) (p quotaPlan, _ error) {
	source, rejected, err := listQuotas(ctx, c.source)
	if err != nil {
		return p, fmt.Errorf("read the rights on the source: %w", err)
	}
	destination, _, err := listQuotas(ctx, c.destination) // what only a newer release knows is left alone
	if err != nil {
		return p, fmt.Errorf("read the rights on the destination: %w", err)
	}

	p.changes, p.extra, p.notes = planQuotas(source, destination, c.seenQuotas, self)
	for _, err := range rejected {
		p.notes = append(p.notes, note{noteRejected, err.Error()})
	}
	return p, nil
}

func (c *Comparer) compareQuotas(e *effects, p quotaPlan) []difference.Difference {
	found := e.ofExtraQuotas(p.extra)
	if keys := slices.SortedFunc(maps.Keys(p.changes), quotaKey.compare); len(keys) > 0 {
		d := differs("the source's change of the quota %v%s is not copied yet", keys[0], andOthers(len(keys), "quota"))
		found = append(found, d.ResolvedBy(func(ctx context.Context) error { return c.applyQuotas(ctx, keys, p.changes) }))
	}
	return found
}

func (c *Comparer) applyQuotas(ctx context.Context, keys []quotaKey, changes rates) error {
	for page := range slices.Chunk(keys, changesMax) {
		if err := c.alterQuotas(ctx, page, changes); err != nil {
			return fmt.Errorf("change quotas on the destination: %w", err)
		}
	}
	return nil
}

// alterQuotas applies the changes of keys, which must be sorted.
func (c *Comparer) alterQuotas(ctx context.Context, keys []quotaKey, changes rates) error {
	req := kmsg.NewPtrAlterClientQuotasRequest()
	for i, key := range keys {
		if i == 0 || key.entity != keys[i-1].entity { // a request may list an entity only once
			var entry kmsg.AlterClientQuotasRequestEntry
			for entityType, name := range key.entity.Parts() {
				entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: entityType, Name: name})
			}
			req.Entries = append(req.Entries, entry)
		}
		entry := &req.Entries[len(req.Entries)-1]
		entry.Ops = append(entry.Ops, kmsg.AlterClientQuotasRequestEntryOp{Key: key.kind.String(), Value: changes[key], Remove: changes[key] == 0})
	}

	ctx, cancel := context.WithTimeout(ctx, c.destination.Timeouts.Request)
	defer cancel()
	resp, err := adminclient.Request[*kmsg.AlterClientQuotasResponse](ctx, c.destination.Kafka, req)
	if err != nil {
		return err
	}
	for _, entry := range resp.Entries {
		if err := adminclient.CodeError(entry.ErrorCode, entry.ErrorMessage); err != nil {
			return err
		}
	}

	for _, key := range keys {
		if changes[key] == 0 {
			c.log.Info("deleted quota that the source has removed", "quota", key.String())
		} else {
			c.log.Info("copied quota", "quota", key.String(), "rate", changes[key])
		}
	}
	return nil
}
