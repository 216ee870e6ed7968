package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// QuotaOptions configures SetQuotas, ListQuotas and DeleteQuotas.
type QuotaOptions struct {
	Brokers Brokers
	Entity  quota.Entity // for ListQuotas, the parts that an entity must have
	JSON    bool
}

// entityQuotas is the output for one entity. Other brokers have further entity types and keys.
type entityQuotas struct {
	Entity map[string]*string `json:"entity"` // names by type; null is the default
	Quotas map[string]float64 `json:"quotas"`
}

// name formats the entity like user=app,client-id=<default>.
func (e entityQuotas) name() string {
	var parts []string
	for _, entityType := range slices.Backward(slices.Sorted(maps.Keys(e.Entity))) {
		parts = append(parts, entityType+"="+*cmp.Or(e.Entity[entityType], new("<default>")))
	}
	return strings.Join(parts, ",")
}

func formatRate(rate float64) string { return strconv.FormatFloat(rate, 'f', -1, 64) }

// ParseQuotas parses arguments of the form KEY=RATE. A byte rate may have a unit, as in 10MiB.
func ParseQuotas(args []string) (map[string]float64, error) {
	rates := make(map[string]float64)
	for _, arg := range args {
		key, text, ok := strings.Cut(arg, "=")
		if !ok {
			return nil, fmt.Errorf("invalid argument %q: must be KEY=RATE, such as producer_byte_rate=10MiB", arg)
		}
		kind, err := quota.ParseKind(key)
		if err != nil {
			return nil, err
		}
		if _, again := rates[key]; again {
			return nil, fmt.Errorf("%s given more than once", key)
		}
		rate, err := strconv.ParseFloat(text, 64)
		if err != nil {
			size, err := settings.ParseSize(text)
			if err != nil || !kind.CountsBytes() {
				return nil, fmt.Errorf("invalid value %q for %s: must be a number per second; bytes may have a unit, as in 10MiB", text, key)
			}
			rate = float64(size)
		}
		if err := kind.Check(rate); err != nil {
			return nil, err
		}
		rates[key] = rate
	}
	return rates, nil
}

// SetQuotas sets quotas of an entity and prints them. Its other quotas stay.
func SetQuotas(ctx context.Context, env Env, o QuotaOptions, rates map[string]float64) error {
	return administer(ctx, env, o.Brokers, func(ctx context.Context, env Env, c *connection) error {
		return o.alter(ctx, env, c, rates, false)
	})
}

// DeleteQuotas deletes the quotas of an entity that have one of the keys, or all without keys, and
// prints them. It changes nothing if there is none for a key, unless ifExists is set.
func DeleteQuotas(ctx context.Context, env Env, o QuotaOptions, keys []string, ifExists bool) error {
	return administer(ctx, env, o.Brokers, func(ctx context.Context, env Env, c *connection) error {
		found, err := o.describe(ctx, c, true)
		if err != nil {
			return err
		}
		e := entityQuotas{Entity: maps.Collect(o.Entity.Parts())}
		if len(found) > 0 {
			e.Quotas = found[0].Quotas
		}
		missing := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return e.Quotas[key] != 0 })
		maps.DeleteFunc(e.Quotas, func(key string, _ float64) bool { return len(keys) > 0 && !slices.Contains(keys, key) })
		if !ifExists && (len(missing) > 0 || len(e.Quotas) == 0) {
			return fmt.Errorf("%s has no %s: see `oncemq quota list`", escape.Name(e.name()), cmp.Or(strings.Join(missing, " or "), "quota"))
		}
		if len(e.Quotas) == 0 {
			return nil
		}
		return o.alter(ctx, env, c, e.Quotas, true)
	})
}

// alter sets or removes quotas of the entity, and prints them.
func (o QuotaOptions) alter(ctx context.Context, env Env, c *connection, rates map[string]float64, remove bool) error {
	var entry kmsg.AlterClientQuotasRequestEntry
	for entityType, name := range o.Entity.Parts() {
		entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: entityType, Name: name})
	}
	var changed []string
	for _, key := range slices.Sorted(maps.Keys(rates)) {
		entry.Ops = append(entry.Ops, kmsg.AlterClientQuotasRequestEntryOp{Key: key, Value: rates[key], Remove: remove})
		changed = append(changed, escape.Name(key)+"="+formatRate(rates[key]))
	}
	text, err := withRetry(ctx, func(ctx context.Context) (*string, error) {
		req := kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{entry}}
		resp, err := req.RequestWith(ctx, c.Kafka)
		if err != nil {
			return nil, err
		}
		if len(resp.Entries) != 1 {
			return nil, fmt.Errorf("response has %d entities, expected 1", len(resp.Entries))
		}
		return resp.Entries[0].ErrorMessage, kerr.ErrorForCode(resp.Entries[0].ErrorCode)
	})
	e, done := entityQuotas{maps.Collect(o.Entity.Parts()), rates}, "set"
	if remove {
		done = "deleted"
	}
	switch {
	case err != nil:
		var f adminclient.Failures
		f.AddChange(adminclient.BrokerError(err, *cmp.Or(text, new(""))), "the quota of "+escape.Name(e.name()), done)
		return f.Err()
	case o.JSON:
		return PrintJSON(env.Out, e)
	}
	return escape.Linef(env.Out, "%s %s for %s", done, strings.Join(changed, ", "), escape.Name(e.name()))
}

// ListQuotas prints the quotas of the entities that have the parts of o.Entity.
func ListQuotas(ctx context.Context, env Env, o QuotaOptions) error {
	return administer(ctx, env, o.Brokers, func(ctx context.Context, env Env, c *connection) error {
		list, err := o.describe(ctx, c, false)
		if err != nil {
			return err
		}
		if o.JSON || len(list) == 0 {
			return PrintJSON(env.Out, list...)
		}
		t := newTable("ENTITY", "KEY", "RATE")
		for _, e := range list {
			for _, key := range slices.Sorted(maps.Keys(e.Quotas)) {
				t.add(e.name(), key, formatRate(e.Quotas[key]))
			}
		}
		return t.print(env.Out)
	})
}

// describe returns the entities that have the parts of o.Entity, sorted by name. With strict they
// have no other part.
func (o QuotaOptions) describe(ctx context.Context, c *connection, strict bool) ([]entityQuotas, error) {
	req := kmsg.DescribeClientQuotasRequest{Strict: strict}
	for entityType, name := range o.Entity.Parts() {
		component := kmsg.DescribeClientQuotasRequestComponent{EntityType: entityType, Match: name}
		if name == nil {
			component.MatchType = kmsg.QuotasMatchTypeDefault
		}
		req.Components = append(req.Components, component)
	}
	text := ""
	resp, err := withRetry(ctx, func(ctx context.Context) (*kmsg.DescribeClientQuotasResponse, error) {
		resp, err := req.RequestWith(ctx, c.Kafka)
		if err != nil {
			return nil, err
		}
		text = *cmp.Or(resp.ErrorMessage, new(""))
		return resp, kerr.ErrorForCode(resp.ErrorCode)
	})
	if err != nil {
		return nil, fmt.Errorf("list quotas: %w", adminclient.BrokerError(adminclient.Simplify(err), text))
	}
	list := make([]entityQuotas, len(resp.Entries))
	for i, entry := range resp.Entries {
		list[i] = entityQuotas{make(map[string]*string), make(map[string]float64)}
		for _, part := range entry.Entity {
			list[i].Entity[part.Type] = part.Name
		}
		for _, v := range entry.Values {
			list[i].Quotas[v.Key] = v.Value
		}
	}
	slices.SortFunc(list, func(a, b entityQuotas) int { return cmp.Compare(a.name(), b.name()) })
	return list, nil
}
