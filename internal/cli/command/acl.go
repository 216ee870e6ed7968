package command

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
)

func aclCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "acl",
		Short: "Allow and deny access to topics, consumer groups and the cluster",
		Long: `Manage access control lists, with Kafka's semantics.

A request is allowed if an ACL allows it and none denies it. Super users need no ACLs. A principal
is User:NAME, where NAME is a user, a token's subject or a certificate's subject; 'User:*' is
everyone. The commands also take a NAME without a colon for User:NAME.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(aclAllowCommand(), aclDenyCommand(), aclListCommand(), aclDeleteCommand(), aclModeCommand())
	return cmd
}

func aclAllowCommand() *cobra.Command {
	return aclCreateCommand("allow", &cobra.Command{
		Short: "Grant access",
		Long: `Grant access to topics, consumer groups or the cluster. It applies to open connections too.

  --produce  WRITE, CREATE, DESCRIBE and DESCRIBE_CONFIGS on the topics; covers idempotence
  --consume  READ and DESCRIBE on the topics, and READ on the groups

` + clientHelp,
		Example: `  oncemq acl allow User:app --produce --topic-prefix pay
  oncemq acl allow User:billing --consume --topic payments --group billing
  oncemq acl allow User:ops --operation all --cluster --topic '*' --group '*'`,
	})
}

func aclDenyCommand() *cobra.Command {
	return aclCreateCommand("deny", &cobra.Command{
		Short: "Deny access, whatever other ACLs allow",
		Long: `Deny access, whatever other ACLs allow. To take back a grant, use ` + "`oncemq acl delete`" + `.

  --produce  WRITE on the topics
  --consume  READ on the topics and groups

` + clientHelp,
		Example: `  oncemq acl deny User:app --produce --topic payroll
  oncemq acl deny 'User:*' --operation all --topic '*' --host 192.0.2.7`,
	})
}

// aclCreateCommand completes the command that creates ACLs with a permission.
func aclCreateCommand(permission string, cmd *cobra.Command) *cobra.Command {
	cmd.Use = permission + " PRINCIPAL..."
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return fmt.Errorf("expected one or more principals, such as User:app: %s (see --help)", cmd.UseLine())
		}
		return nil
	}
	o := aclFlags(cmd, &cli.ACLFlags{Permission: permission}, cli.ACLSelection.CheckNew, cli.CreateACLs)
	if permission == "deny" {
		yesFlag(cmd, &o.Yes)
	}
	return cmd
}

func aclListCommand() *cobra.Command {
	var f cli.ACLFlags
	cmd := &cobra.Command{
		Use:   "list [PRINCIPAL...]",
		Short: "List ACLs",
		Long: `List all ACLs, or those that apply to the given principals and resources. That includes ACLs
with a wildcard or a prefix that covers them.

` + clientHelp,
		Example: `  oncemq acl list
  oncemq acl list User:app --topic payments`,
	}
	aclFlags(cmd, &f, func(cli.ACLSelection) error { return nil }, cli.ListACLs)
	permissionFlag(cmd, &f)
	return cmd
}

func aclDeleteCommand() *cobra.Command {
	var f cli.ACLFlags
	cmd := &cobra.Command{
		Use:   "delete [PRINCIPAL...]",
		Short: "Delete ACLs",
		Long: `Delete the ACLs that have the given principals, resources, operations and hosts; what is left
out matches all. --topic NAME does not match an ACL for a prefix of NAME. The command lists the ACLs
and asks for confirmation.

` + clientHelp,
		Example: `  oncemq acl delete User:app --produce --topic-prefix pay --yes
  oncemq acl delete User:billing --yes`,
	}
	o := aclFlags(cmd, &f, cli.ACLSelection.CheckNarrow, cli.DeleteACLs)
	permissionFlag(cmd, &f)
	cmd.Flags().BoolVar(&o.IfExists, "if-exists", false, "succeed if no ACL matches")
	yesFlag(cmd, &o.Yes)
	return cmd
}

func permissionFlag(cmd *cobra.Command, f *cli.ACLFlags) {
	cmd.Flags().StringVar(&f.Permission, "permission", "", "only ACLs with `PERMISSION`: allow or deny")
	completeWord(cmd, "permission", "allow", "deny")
}

// aclFlags adds the flags that describe ACLs, and makes cmd pass a selection that check accepts to run.
func aclFlags(cmd *cobra.Command, f *cli.ACLFlags, check func(cli.ACLSelection) error, run func(context.Context, cli.Env, cli.ACLOptions) error) *cli.ACLOptions {
	o, flags := new(cli.ACLOptions), cmd.Flags()
	brokers := brokersFlag(cmd)
	// Unlike a slice flag, an array flag keeps an empty value, which must not pass for a missing flag.
	flags.StringArrayVarP(&f.Topics, "topic", "t", nil, "`TOPIC[,...]`, or '*' for all; may be repeated")
	flags.StringArrayVar(&f.TopicPrefixes, "topic-prefix", nil, "all topics that start with `PREFIX[,...]`; may be repeated")
	flags.StringArrayVarP(&f.Groups, "group", "g", nil, "consumer `GROUP`, or '*' for all; may be repeated")
	flags.StringArrayVar(&f.GroupPrefixes, "group-prefix", nil, "all consumer groups that start with `PREFIX`; may be repeated")
	flags.BoolVar(&f.Cluster, "cluster", false, "the cluster, which covers users, ACLs, quotas, nodes and broker settings")
	flags.BoolVar(&f.Produce, "produce", false, "the operations of a producer")
	flags.BoolVar(&f.Consume, "consume", false, "the operations of a consumer")
	flags.StringArrayVar(&f.Operations, "operation", nil, "Kafka's `OPERATION[,...]`, such as read, write, describe or all; may be repeated")
	flags.StringArrayVar(&f.Hosts, "host", nil, "only clients at `IP[,...]`, or in a CIDR range; may be repeated")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	completeWord(cmd, "operation", cli.ACLOperations()...)
	_ = cmd.RegisterFlagCompletionFunc("topic", completeTopics)
	_ = cmd.RegisterFlagCompletionFunc("group", completeGroups)
	cmd.ValidArgsFunction = completeUsers
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		f.Principals = args
		for _, list := range []*[]string{&f.Topics, &f.TopicPrefixes, &f.Operations, &f.Hosts} {
			if len(*list) > 0 {
				*list = strings.Split(strings.ReplaceAll(strings.Join(*list, ","), ", ", ","), ",")
			}
		}
		if o.Selection, err = f.Parse(); err != nil {
			return err
		}
		if err := check(o.Selection); err != nil {
			return err
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(run(cmd.Context(), environment(), *o))
	}
	return o
}

func aclModeCommand() *cobra.Command {
	var o cli.ACLModeOptions
	modes := []string{cli.ACLsEnforced, cli.ACLsAudit, cli.ACLsOff}
	cmd := &cobra.Command{
		Use:   "mode [enforce|audit|off]",
		Short: "Show or set whether ACLs are enforced",
		Long: `Show or set the ACL mode of the whole cluster.

  enforce  Deny what the ACLs do not allow. Rejected if you could not change the mode again.
  audit    Allow everything, and log what enforce would deny.
  off      Allow everything.

To secure a cluster that is in use, set audit, grant access until the logs show no denials, and
then set enforce.

` + clientHelp,
		Example: `  oncemq acl mode
  oncemq acl mode enforce`,
		ValidArgs: modes,
	}
	cmd.Args = func(_ *cobra.Command, args []string) error {
		o.Mode = strings.Join(args, " ")
		if len(args) > 0 && !slices.Contains(modes, o.Mode) {
			return fmt.Errorf("invalid mode %q: must be enforce, audit or off", o.Mode)
		}
		return nil
	}
	brokers := brokersFlag(cmd)
	yesFlag(cmd, &o.Yes)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.ACLMode(cmd.Context(), environment(), o))
	}
	return cmd
}
