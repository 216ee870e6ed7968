package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// quotaOptions is the command line of `quota set`, `list` and `delete`.
type quotaOptions struct {
	entity quota.Entity // for list, the parts that an entity must have
	json   bool

	rates    map[string]float64 // to set, by key
	keys     []string           // to delete
	ifExists bool
}

// QuotaCommand returns `oncemq quota`.
func QuotaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "quota",
		Short: "Set, list and delete client quotas",
		Long: `Manage client quotas. A quota is a rate per second that each node enforces on its own. A client above
it is delayed; no record is rejected.

  producer_byte_rate         Bytes of produce requests.
  consumer_byte_rate         Bytes of fetch responses.
  controller_mutation_rate   Partitions created or deleted.
  producer_ids_rate          First batches of idempotent producers, one for each partition.
  request_percentage         Time spent on requests, in percent of one CPU. Waiting does not count.
  connection_creation_rate   New connections. Those that would wait more than a second are closed.

A quota belongs to an entity: a user, a client ID, or a client ID of a user. Only
connection_creation_rate belongs to an IP address. All connections of the entity share the quota. A
default gives every user, client ID or address a quota of its own. The most specific quota applies.
A named user comes before the default user, and that before a quota without a user. Among those,
client IDs rank in the same way.

Clients choose their client IDs, so they can evade the quota of a client ID.`,
	}
	return cmdutil.WithSubcommands(cmd, quotaSetCommand(), quotaListCommand(), quotaDeleteCommand())
}

func quotaSetCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set (--user NAME | --client-id ID | --ip ADDRESS) KEY=RATE...",
		Short: "Set quotas of a user, client ID or IP address",
		Long: `Set quotas of an entity, and keep its others. They apply to open connections too. "oncemq quota --help"
lists the keys. A byte rate may have a unit, such as KiB or MiB.

` + cmdutil.ClientHelp,
		Example: `  oncemq quota set --user app producer_byte_rate=10MiB consumer_byte_rate=20MiB
  # for each user without a quota of its own
  oncemq quota set --default-user producer_ids_rate=100
  oncemq quota set --ip 192.0.2.7 connection_creation_rate=20`,
		Args: cmdutil.AtLeastOne("KEY=RATE"),
	}
	var o quotaOptions
	run := quotaFlags(cmd, &o, true)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.rates, err = parseQuotas(o.entity, args); err != nil {
			return err
		}
		return run(o.set)
	}
	return cmd
}

func quotaListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List client quotas",
		Long: `List the quotas of all entities, or of those with the given user, client ID or IP address. A user's
list does not include the defaults that apply to it.

` + cmdutil.ClientHelp,
		Example: `  oncemq quota list
  oncemq quota list --user app --json`,
		Args: cmdutil.NoArguments,
	}
	var o quotaOptions
	run := quotaFlags(cmd, &o, false)
	cmd.RunE = func(*cobra.Command, []string) error { return run(o.list) }
	return cmd
}

func quotaDeleteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "delete (--user NAME | --client-id ID | --ip ADDRESS) [KEY...]",
		Short: "Delete quotas of a user, client ID or IP address",
		Long: `Delete the given quotas of an entity, or all of them, and print their rates. Defaults then apply again.

` + cmdutil.ClientHelp,
		Example: `  oncemq quota delete --user app producer_byte_rate
  oncemq quota delete --default-user --if-exists`,
		Args: func(_ *cobra.Command, args []string) error { return cmdutil.RejectDuplicates("key", args) },
	}
	var o quotaOptions
	run := quotaFlags(cmd, &o, true)
	cmd.Flags().BoolVar(&o.ifExists, "if-exists", false, "succeed if a quota does not exist")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.keys = args
		return run(o.delete)
	}
	return cmd
}

// quotaFlags adds the flags of all quota commands. The returned function checks them and then
// calls Client.Run.
func quotaFlags(cmd *cobra.Command, o *quotaOptions, needsEntity bool) func(cmdutil.Work) error {
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	flags.StringVar(&o.entity.User.Name, "user", "", "user `NAME`, without \"User:\"; ANONYMOUS for clients without a login")
	flags.BoolVar(&o.entity.User.Default, "default-user", false, "the default for all users")
	flags.StringVar(&o.entity.ClientID.Name, "client-id", "", "client `ID`, the client.id of Kafka clients")
	flags.BoolVar(&o.entity.ClientID.Default, "default-client-id", false, "the default for all client IDs")
	flags.StringVar(&o.entity.IP.Name, "ip", "", "IP `ADDRESS` of clients")
	flags.BoolVar(&o.entity.IP.Default, "default-ip", false, "the default for all IP addresses")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	return func(run cmdutil.Work) (err error) {
		for _, name := range quota.Types {
			if err := cmdutil.ExclusiveFlags(cmd, name, "default-"+name); err != nil {
				return err
			}
			if flags.Changed(name) && o.entity.Part(name).Name == "" {
				return fmt.Errorf("--%s must not be empty", name)
			}
		}
		if name, prefixed := strings.CutPrefix(o.entity.User.Name, security.UserPrefix); prefixed {
			return fmt.Errorf("--user takes a name and no principal: use %q", name)
		}
		if o.entity != (quota.Entity{}) {
			err = o.entity.Check()
		} else if needsEntity {
			err = errors.New("--user, --default-user, --client-id, --default-client-id, --ip or --default-ip is required")
		}
		if err != nil {
			return err
		}
		return client.Run(run)
	}
}

func formatRate(rate float64) string { return strconv.FormatFloat(rate, 'f', -1, 64) }

// parseQuotas parses arguments of the form KEY=RATE. A byte rate may have a unit, as in 10MiB.
func parseQuotas(entity quota.Entity, args []string) (map[string]float64, error) {
	rates := make(map[string]float64)
	for _, arg := range args {
		key, text, ok := strings.Cut(arg, "=")
		if !ok {
			return nil, fmt.Errorf("invalid argument %q: must be KEY=RATE, such as producer_byte_rate=10MiB", arg)
		}
		kind, err := entity.Kind(key)
		if err != nil {
			return nil, err
		}
		if _, again := rates[key]; again {
			return nil, fmt.Errorf("%s given more than once", key)
		}
		rate, err := strconv.ParseFloat(text, 64)
		if err != nil {
			if !kind.CountsBytes() {
				return nil, fmt.Errorf("invalid value %q for %s: must be a number without a unit", text, key)
			}
			size, err := settings.ParseSize(text)
			if err != nil {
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

// set sets quotas of an entity and prints them. Its other quotas stay.
func (o quotaOptions) set(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	return o.alter(ctx, env, c, o.rates, false)
}

// delete deletes the quotas of an entity that have one of the keys, or all without keys, and prints
// them. It changes nothing if there is none for a key, unless ifExists is set.
func (o quotaOptions) delete(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	found, err := o.describe(ctx, c, true)
	if err != nil {
		return err
	}
	e := adminclient.EntityQuotas{Entity: maps.Collect(o.entity.Parts())}
	if len(found) > 0 {
		e.Quotas = found[0].Quotas
	}
	missing := slices.DeleteFunc(slices.Clone(o.keys), func(key string) bool { return e.Quotas[key] != 0 })
	maps.DeleteFunc(e.Quotas, func(key string, _ float64) bool { return len(o.keys) > 0 && !slices.Contains(o.keys, key) })
	if !o.ifExists && (len(missing) > 0 || len(e.Quotas) == 0) {
		return fmt.Errorf("%s has no %s: see `oncemq quota list`", escape.Name(e.Name()), cmp.Or(strings.Join(missing, " or "), "quota"))
	}
	if len(e.Quotas) == 0 {
		return nil
	}
	return o.alter(ctx, env, c, e.Quotas, true)
}

// alter sets or removes quotas of the entity, and prints them.
func (o quotaOptions) alter(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, rates map[string]float64, remove bool) error {
	var entry kmsg.AlterClientQuotasRequestEntry
	for entityType, name := range o.entity.Parts() {
		entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: entityType, Name: name})
	}
	var changed []string
	for _, key := range slices.Sorted(maps.Keys(rates)) {
		entry.Ops = append(entry.Ops, kmsg.AlterClientQuotasRequestEntryOp{Key: key, Value: rates[key], Remove: remove})
		changed = append(changed, escape.Name(key)+"="+formatRate(rates[key]))
	}
	text, err := cmdutil.WithRetry(ctx, func(ctx context.Context) (*string, error) {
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
	e, done := adminclient.EntityQuotas{Entity: maps.Collect(o.entity.Parts()), Quotas: rates}, "set"
	if remove {
		done = "deleted"
	}
	switch {
	case err != nil:
		var f adminclient.Failures
		f.AddChange(adminclient.BrokerError(err, *cmp.Or(text, new(""))), "the quota of "+escape.Name(e.Name()), done)
		return f.Err()
	case o.json:
		return cmdutil.PrintJSON(env.Out, e)
	}
	return escape.Linef(env.Out, "%s %s for %s", done, strings.Join(changed, ", "), escape.Name(e.Name()))
}

// list prints the quotas of the entities that have the parts of o.entity.
func (o quotaOptions) list(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	list, err := o.describe(ctx, c, false)
	if err != nil {
		return err
	}
	if o.json || len(list) == 0 {
		return cmdutil.PrintJSON(env.Out, list...)
	}
	t := cmdutil.NewTable("ENTITY", "KEY", "RATE")
	for _, e := range list {
		for _, key := range slices.Sorted(maps.Keys(e.Quotas)) {
			t.Add(e.Name(), key, formatRate(e.Quotas[key]))
		}
	}
	return t.Print(env.Out)
}

// describe returns the entities that have the parts of o.entity, sorted by name. With strict they
// have no other part.
func (o quotaOptions) describe(ctx context.Context, c *cmdutil.Connection, strict bool) ([]adminclient.EntityQuotas, error) {
	req := kmsg.DescribeClientQuotasRequest{Strict: strict}
	for entityType, name := range o.entity.Parts() {
		component := kmsg.DescribeClientQuotasRequestComponent{EntityType: entityType, Match: name}
		if name == nil {
			component.MatchType = kmsg.QuotasMatchTypeDefault
		}
		req.Components = append(req.Components, component)
	}
	return c.ListQuotas(ctx, c.Kafka, req)
}
