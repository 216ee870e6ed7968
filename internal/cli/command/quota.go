package command

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/quota"
)

func quotaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "quota",
		Short: "Set, list and delete client quotas",
		Long: `Manage client quotas. A quota is a rate per second that each node enforces on its own. A client above
it is delayed; no record is rejected.

  producer_byte_rate         Bytes of produce requests.
  consumer_byte_rate         Bytes of fetch responses.
  controller_mutation_rate   Partitions created or deleted.
  producer_ids_rate          First batches of idempotent producers, one for each partition.

A quota belongs to an entity: a user, a client ID, or a client ID of a user. All connections of the
entity share it. A default gives every user or client ID a quota of its own. For each key, the first
match applies: the user, the default user, no user; and within each the client ID, the default client
ID, no client ID. Clients choose their client IDs, so only a user's quota holds against their will.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(quotaSetCommand(), quotaListCommand(), quotaDeleteCommand())
	return cmd
}

func quotaSetCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set (--user NAME | --client-id ID) KEY=RATE...",
		Short: "Set quotas of a user or client ID",
		Long: `Set quotas of an entity, and keep its others. They apply to open connections too. "oncemq quota --help"
lists the keys. A byte rate may have a unit, such as KiB or MiB.

` + clientHelp,
		Example: `  oncemq quota set --user app producer_byte_rate=10MiB consumer_byte_rate=20MiB
  # for each user without a quota of its own
  oncemq quota set --default-user producer_ids_rate=100`,
		Args: atLeastOne("KEY=RATE"),
	}
	options := quotaFlags(cmd, true)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rates, err := cli.ParseQuotas(args)
		if err != nil {
			return err
		}
		o, err := options()
		if err != nil {
			return err
		}
		return failed(cli.SetQuotas(cmd.Context(), environment(), o, rates))
	}
	return cmd
}

func quotaListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List client quotas",
		Long: `List the quotas of all entities, or of those with the given user or client ID. A user's list does not
include the defaults that apply to it.

` + clientHelp,
		Example: `  oncemq quota list
  oncemq quota list --user app --json`,
		Args: noArguments,
	}
	options := quotaFlags(cmd, false)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		o, err := options()
		if err != nil {
			return err
		}
		return failed(cli.ListQuotas(cmd.Context(), environment(), o))
	}
	return cmd
}

func quotaDeleteCommand() *cobra.Command {
	var ifExists bool
	cmd := &cobra.Command{
		Use:   "delete (--user NAME | --client-id ID) [KEY...]",
		Short: "Delete quotas of a user or client ID",
		Long: `Delete the given quotas of an entity, or all of them, and print their rates. Defaults then apply again.

` + clientHelp,
		Example: `  oncemq quota delete --user app producer_byte_rate
  oncemq quota delete --default-user --if-exists`,
		Args: func(_ *cobra.Command, args []string) error { return rejectDuplicates("key", args) },
	}
	options := quotaFlags(cmd, true)
	cmd.Flags().BoolVar(&ifExists, "if-exists", false, "succeed if a quota does not exist")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o, err := options()
		if err != nil {
			return err
		}
		return failed(cli.DeleteQuotas(cmd.Context(), environment(), o, args, ifExists))
	}
	return cmd
}

// quotaFlags adds the flags of all quota commands, and returns the function that reads them.
func quotaFlags(cmd *cobra.Command, needsEntity bool) (read func() (cli.QuotaOptions, error)) {
	var o cli.QuotaOptions
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	flags.StringVar(&o.Entity.User.Name, "user", "", "user `NAME`, without \"User:\"; ANONYMOUS for clients without a login")
	flags.BoolVar(&o.Entity.User.Default, "default-user", false, "the default for all users")
	flags.StringVar(&o.Entity.ClientID.Name, "client-id", "", "client `ID`, the client.id of Kafka clients")
	flags.BoolVar(&o.Entity.ClientID.Default, "default-client-id", false, "the default for all client IDs")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	return func() (_ cli.QuotaOptions, err error) {
		for _, name := range []string{quota.TypeUser, quota.TypeClientID} {
			if err := exclusiveFlags(cmd, name, "default-"+name); err != nil {
				return o, err
			}
			if flags.Changed(name) && o.Entity.Part(name).Name == "" {
				return o, fmt.Errorf("--%s must not be empty", name)
			}
		}
		if name, prefixed := strings.CutPrefix(o.Entity.User.Name, security.UserPrefix); prefixed {
			return o, fmt.Errorf("--user takes a name and no principal: use %q", name)
		}
		if o.Entity != (quota.Entity{}) {
			err = o.Entity.Check()
		} else if needsEntity {
			err = errors.New("--user, --default-user, --client-id or --default-client-id is required")
		}
		if err == nil {
			o.Brokers, err = brokers()
		}
		return o, err
	}
}
