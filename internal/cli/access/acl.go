package access

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// aclOptions is the command line of `acl allow`, `deny`, `list` and `delete`.
type aclOptions struct {
	selection aclSelection
	ifExists  bool // it is no error if delete finds nothing
	yes       bool // skip the confirmation prompt
	json      bool
}

// ACLCommand returns `oncemq acl`.
func ACLCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "acl",
		Short: "Allow and deny access to topics, groups and the cluster",
		Long: `Manage access control lists, with Kafka's semantics.

A request is allowed if an ACL allows it and none denies it. Super users need no ACLs. A principal
is User:NAME, where NAME is a user, a token's subject or a certificate's subject; 'User:*' is
everyone. The commands also take a NAME without a colon for User:NAME. Group:NAME is every token
with that group in --oauth-groups-claim. For tokens, NAME begins with any --principal-prefix.`,
	}
	return cmdutil.WithSubcommands(cmd, aclAllowCommand(), aclDenyCommand(), aclListCommand(), aclDeleteCommand(), aclModeCommand(), aclDenialsCommand())
}

func aclAllowCommand() *cobra.Command {
	return aclCreateCommand("allow", &cobra.Command{
		Short: "Grant access",
		Long: `Grant access to topics, groups, transactional IDs or the cluster. It applies to open
connections too.

  --produce  WRITE, CREATE, DESCRIBE and DESCRIBE_CONFIGS on the topics; covers idempotence.
             WRITE and DESCRIBE on the transactional IDs
  --consume  READ and DESCRIBE on the topics, and READ on the groups

A producer ID belongs to the user that obtained it. Before running producers change their user, name
the new one with --successor-of. That grants CREATE_TOKENS on the old user, which applies in every
ACL mode. It passes on neither the old user's ACLs nor the producer IDs of earlier users.

` + cmdutil.ClientHelp,
		Example: `  oncemq acl allow User:app --produce --topic-prefix pay
  oncemq acl allow User:billing --consume --topic payments --group billing
  oncemq acl allow User:ledger --produce --topic ledger --transactional-id-prefix ledger-
  oncemq acl allow User:app2 --successor-of User:app
  oncemq acl allow User:ops --operation all --cluster --topic '*' --group '*'`,
	})
}

func aclDenyCommand() *cobra.Command {
	return aclCreateCommand("deny", &cobra.Command{
		Short: "Deny access, whatever other ACLs allow",
		Long: `Deny access, whatever other ACLs allow. To take back a grant, use ` + "`oncemq acl delete`" + `.

  --produce  WRITE on the topics and transactional IDs
  --consume  READ on the topics and groups

` + cmdutil.ClientHelp,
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
	o := addACLFlags(cmd, &aclFlags{permission: permission}, aclSelection.checkNew, aclOptions.create)
	if permission == "deny" {
		cmdutil.YesFlag(cmd, &o.yes)
	}
	return cmd
}

func aclListCommand() *cobra.Command {
	var f aclFlags
	cmd := &cobra.Command{
		Use:   "list [PRINCIPAL...]",
		Short: "List ACLs",
		Long: `List all ACLs, or those that apply to the given principals and resources. That includes ACLs
with a wildcard or a prefix that covers them.

` + cmdutil.ClientHelp,
		Example: `  oncemq acl list
  oncemq acl list User:app --topic payments`,
	}
	addACLFlags(cmd, &f, func(aclSelection) error { return nil }, aclOptions.list)
	permissionFlag(cmd, &f)
	return cmd
}

func aclDeleteCommand() *cobra.Command {
	var f aclFlags
	cmd := &cobra.Command{
		Use:   "delete [PRINCIPAL...]",
		Short: "Delete ACLs",
		Long: `Delete the ACLs that have the given principals, resources, operations and hosts; what is left
out matches all. --topic NAME does not match an ACL for a prefix of NAME. The command lists the ACLs
and asks for confirmation.

` + cmdutil.ClientHelp,
		Example: `  oncemq acl delete User:app --produce --topic-prefix pay --yes
  oncemq acl delete User:billing --yes`,
	}
	o := addACLFlags(cmd, &f, aclSelection.checkNarrow, aclOptions.delete)
	permissionFlag(cmd, &f)
	cmd.Flags().BoolVar(&o.ifExists, "if-exists", false, "succeed if no ACL matches")
	cmdutil.YesFlag(cmd, &o.yes)
	return cmd
}

func permissionFlag(cmd *cobra.Command, f *aclFlags) {
	cmd.Flags().StringVar(&f.permission, "permission", "", "only ACLs with `PERMISSION`: allow or deny")
	cmdutil.CompleteWord(cmd, "permission", "allow", "deny")
}

// addACLFlags adds the flags that describe ACLs, and makes cmd pass a selection that check accepts
// to run.
func addACLFlags(cmd *cobra.Command, f *aclFlags, check func(aclSelection) error, run func(aclOptions, context.Context, cmdutil.Env, *cmdutil.Connection) error) *aclOptions {
	o, flags := new(aclOptions), cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	// Unlike a slice flag, an array flag keeps an empty value, which must not pass for a missing flag.
	flags.StringArrayVarP(&f.topics, "topic", "t", nil, "`TOPIC[,...]`, or '*' for all; may be repeated")
	flags.StringArrayVar(&f.topicPrefixes, "topic-prefix", nil, "all topics that start with `PREFIX[,...]`; may be repeated")
	flags.StringArrayVarP(&f.groups, "group", "g", nil, "consumer group or share `GROUP`, or '*' for all; may be repeated")
	flags.StringArrayVar(&f.groupPrefixes, "group-prefix", nil, "all groups that start with `PREFIX`; may be repeated")
	flags.StringArrayVar(&f.ids, "transactional-id", nil, "transactional `ID`, or '*' for all; may be repeated")
	flags.StringArrayVar(&f.idPrefixes, "transactional-id-prefix", nil, "all transactional IDs that start with `PREFIX`; may be repeated")
	flags.BoolVar(&f.cluster, "cluster", false, "the cluster, which covers users, ACLs, quotas, nodes and broker settings")
	flags.StringArrayVar(&f.predecessors, "successor-of", nil, "the producer IDs of `PRINCIPAL`; may be repeated")
	flags.BoolVar(&f.produce, "produce", false, "the operations of a producer")
	flags.BoolVar(&f.consume, "consume", false, "the operations of a consumer")
	flags.StringArrayVar(&f.operations, "operation", nil, "Kafka's `OPERATION[,...]`, such as read, write, describe or all; may be repeated")
	flags.StringArrayVar(&f.hosts, "host", nil, "only clients at `IP[,...]`, or in a CIDR range; may be repeated")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmdutil.CompleteWord(cmd, "operation", aclOperations()...)
	_ = cmd.RegisterFlagCompletionFunc("topic", cmdutil.CompleteTopics)
	_ = cmd.RegisterFlagCompletionFunc("group", cmdutil.CompleteGroups)
	cmd.ValidArgsFunction = completeUsers
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		f.principals = args
		for _, list := range []*[]string{&f.topics, &f.topicPrefixes, &f.operations, &f.hosts} {
			if len(*list) > 0 {
				*list = strings.Split(strings.ReplaceAll(strings.Join(*list, ","), ", ", ","), ",")
			}
		}
		if o.selection, err = f.parse(); err != nil {
			return err
		}
		if err := check(o.selection); err != nil {
			return err
		}
		return client.Run(func(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error { return run(*o, ctx, env, c) })
	}
	return o
}

// aclsPerRequest limits the ACLs that one request creates or deletes.
const aclsPerRequest = 500

// fetchACLs returns all ACLs, sorted.
func fetchACLs(ctx context.Context, c *cmdutil.Connection) ([]adminapi.ACL, error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OperationTimeout)
	defer cancel()
	return adminclient.ListACLs(ctx, c.Kafka, nil)
}

// list prints the ACLs that apply to the selection.
func (o aclOptions) list(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	all, err := fetchACLs(ctx, c)
	if err != nil {
		return err
	}
	defer warnUnlessEnforced(ctx, env, c)
	list := slices.DeleteFunc(all, func(a adminapi.ACL) bool { return !o.selection.matches(a, true) })
	switch {
	case o.json:
		return cmdutil.PrintJSON(env.Out, list...)
	case len(list) == 0:
		env.Reporter().Printf("no ACLs match")
		return nil
	}
	t := cmdutil.NewTable("PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "PATTERN", "NAME", "HOST")
	for _, a := range list {
		t.Add(a.Principal, a.Permission, a.Operation, a.Type, a.Pattern, a.Name, a.Host)
	}
	return t.Print(env.Out)
}

// create creates the ACLs of a selection that has passed checkNew. One that exists is no error.
func (o aclOptions) create(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	list := o.selection.bindings()
	if !o.yes && slices.ContainsFunc(list, func(a adminapi.ACL) bool { return locksOut(a, c) }) {
		const consequences = "unless you are a super user, this takes away your own right to change ACLs"
		if err := env.ConfirmAlways(ctx, consequences, "Create the ACLs?"); err != nil {
			return err
		}
	}
	// CreateAcls does not say which ACLs are new. Those that exist are sent too, because this list
	// may be stale. If the caller may not read it, all count as new.
	existing, _ := fetchACLs(ctx, c)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	report := func(a adminapi.ACL) error {
		if _, found := slices.BinarySearchFunc(existing, a, adminapi.ACL.Compare); found && !o.json {
			return escape.Linef(env.Out, "ACL already exists: %v", a)
		}
		return o.printChanged(env, a, "created")
	}
	if err := changeACLs(ctx, c, list, "created", adminclient.CreateACLs, report); err != nil {
		return err
	}
	if s := o.selection; s.consume && s.permission == kmsg.ACLPermissionTypeAllow && !s.has(kmsg.ACLResourceTypeGroup) {
		env.Reporter().Printf("to join a consumer group or share group, the user also needs --consume with --group or --group-prefix")
	}
	if !o.selection.namesOnlySuccessors() {
		warnUnlessEnforced(ctx, env, c)
	}
	return nil
}

// locksOut reports whether an ACL denies the caller the right to change ACLs.
func locksOut(a adminapi.ACL, c *cmdutil.Connection) bool {
	name := strings.TrimPrefix(a.Principal, userPrefix)
	return a.Permission == kmsg.ACLPermissionTypeDeny && a.Type == kmsg.ACLResourceTypeCluster && (name == wildcard || c.LoggedInAs(name)) &&
		(a.Operation == kmsg.ACLOperationAlter || a.Operation == kmsg.ACLOperationAll)
}

// delete deletes the ACLs that are exactly as selected. It names each one in its requests, so it
// deletes none that the user has not been shown.
func (o aclOptions) delete(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	all, err := fetchACLs(ctx, c)
	if err != nil {
		return err
	}
	list := slices.DeleteFunc(all, func(a adminapi.ACL) bool { return !o.selection.matches(a, false) })
	switch {
	case len(list) == 0 && o.ifExists:
		return nil
	case len(list) == 0:
		return errors.New("no ACL matches exactly; `oncemq acl list` also shows those with a prefix or wildcard")
	case !o.yes:
		n := env.Reporter()
		for _, a := range list {
			n.Printf("to delete: %v", a)
		}
		if err := env.ConfirmAlways(ctx, "the change applies at once, also to open connections", "Delete these ACLs?"); err != nil {
			return err
		}
	}
	return changeACLs(ctx, c, list, "deleted", adminclient.DeleteACLs, func(a adminapi.ACL) error { return o.printChanged(env, a, "deleted") })
}

// printChanged prints an ACL that was changed. done is a past participle.
func (o aclOptions) printChanged(env cmdutil.Env, a adminapi.ACL, done string) error {
	if o.json {
		return cmdutil.PrintJSON(env.Out, a)
	}
	return escape.Linef(env.Out, "%s ACL: %v", done, a)
}

// changeACLs calls change for each page of list, and report for each ACL that succeeded. It returns
// the failures. done is a past participle.
func changeACLs(ctx context.Context, c *cmdutil.Connection, list []adminapi.ACL, done string, change adminclient.ACLChange, report func(adminapi.ACL) error) error {
	var failed adminclient.Failures
	for page := range slices.Chunk(list, aclsPerRequest) {
		limited, cancel := context.WithTimeout(ctx, cmdutil.OperationTimeout)
		results, err := change(limited, c.Kafka, page)
		cancel()
		for i, a := range page {
			var printErr error
			switch {
			case err != nil:
				failed.AddChange(adminclient.RetriesExhaustedError{Last: err}, "ACL ("+a.String()+")", done)
			case results[i] != nil:
				failed.AddChange(results[i], "ACL ("+a.String()+")", done)
			default:
				printErr = report(a)
			}
			if printErr != nil {
				return printErr
			}
		}
	}
	return failed.Err()
}
