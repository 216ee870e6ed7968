package access

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/scram"
)

// UserCommand returns `oncemq user`.
func UserCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Create, list and delete users, and change passwords",
		Long: `Manage the users that log in with a password, by SCRAM or PLAIN.

While ACLs are enforced, a new user may do nothing until ` + "`oncemq acl allow`" + ` grants it access.`,
	}
	return cmdutil.WithSubcommands(cmd, userCreateCommand(), userListCommand(), userPasswordCommand(), userDeleteCommand())
}

// parseUser returns the name of a user, which may be written as its principal.
func parseUser(text string) (string, error) {
	name := strings.TrimPrefix(text, "User:")
	return name, security.CheckUserName(name)
}

func completeUsers(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return cmdutil.FetchNames(cmd, args, func(ctx context.Context, admin *kadm.Client) (names []string) {
		described, _ := admin.DescribeUserSCRAMs(ctx)
		for _, u := range described.Sorted() {
			names = append(names, u.User)
		}
		return names
	}), cobra.ShellCompDirectiveNoFileComp
}

func newUser(name string, mechanisms []scram.Mechanism) adminclient.User {
	u := adminclient.User{Name: name}
	for _, m := range slices.Sorted(slices.Values(mechanisms)) {
		u.Mechanisms = append(u.Mechanisms, m.String())
	}
	return u
}

// mechanismsOf returns the mechanisms for which a user has a password.
func mechanismsOf(u adminclient.User) []scram.Mechanism {
	return slices.DeleteFunc(slices.Clone(scram.Mechanisms[:]), func(m scram.Mechanism) bool { return !slices.Contains(u.Mechanisms, m.String()) })
}

// fetchUsers returns those of names that exist, or all users if there are no names.
func fetchUsers(ctx context.Context, c *cmdutil.Connection, names ...string) ([]adminclient.User, error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OperationTimeout)
	defer cancel()
	return adminclient.ListUsers(ctx, c.Kafka, names...)
}

// errPartlyChanged marks the failure of a request that follows a successful one for the same user.
var errPartlyChanged = errors.New("only some mechanisms were changed")

// alterUser sends the changes of one user. Kafka takes only one of them in a request.
func alterUser(ctx context.Context, c *cmdutil.Connection, req kmsg.AlterUserSCRAMCredentialsRequest) error {
	limited, cancel := context.WithTimeout(ctx, cmdutil.OperationTimeout)
	defer cancel()
	resp, err := adminclient.Request[*kmsg.AlterUserSCRAMCredentialsResponse](limited, c.Kafka, &req)
	switch {
	case err != nil:
		return adminclient.RetriesExhaustedError{Last: err}
	case len(resp.Results) == 0:
		return errors.New("the response has no result")
	case resp.Results[0].ErrorCode != kerr.DuplicateResource.Code || len(req.Upsertions)+len(req.Deletions) < 2:
		return adminclient.CodeError(resp.Results[0].ErrorCode, resp.Results[0].ErrorMessage)
	}
	rest := req
	if len(req.Upsertions) > 0 {
		req.Upsertions, rest.Upsertions, req.Deletions = req.Upsertions[:1], req.Upsertions[1:], nil
	} else {
		req.Deletions, rest.Deletions = req.Deletions[:1], req.Deletions[1:]
	}
	if err := alterUser(ctx, c, req); err != nil {
		return err
	}
	if err := alterUser(ctx, c, rest); err != nil {
		return adminclient.RetriesExhaustedError{Last: fmt.Errorf("%w: %w", errPartlyChanged, err)}
	}
	return nil
}

// listUsersOptions is the command line of `user list`.
type listUsersOptions struct{ json bool }

func userListCommand() *cobra.Command {
	var o listUsersOptions
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the users",
		Long:    "List the users that have a password, and their SCRAM mechanisms.\n\n" + cmdutil.ClientHelp,
		Example: `  oncemq user list`,
		Args:    cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(*cobra.Command, []string) error { return client.Run(o.run) }
	return cmd
}

// run prints the users that have a password.
func (o listUsersOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	users, err := fetchUsers(ctx, c)
	switch {
	case err != nil:
		return err
	case o.json:
		return cmdutil.PrintJSON(env.Out, users...)
	case len(users) == 0:
		env.Reporter().Printf("no users; create one with `oncemq user create NAME`")
		return nil
	}
	t := cmdutil.NewTable("USER", "MECHANISMS")
	for _, u := range users {
		t.Add(u.Name, strings.Join(u.Mechanisms, ","))
	}
	return t.Print(env.Out)
}

// deleteUsersOptions is the command line of `user delete`.
type deleteUsersOptions struct {
	names    []string // without duplicates
	ifExists bool     // a missing user is not an error
	yes      bool     // skip the confirmation prompt
	json     bool
}

func userDeleteCommand() *cobra.Command {
	var o deleteUsersOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete users",
		Long: `Delete users and close their connections. Their ACLs and quotas remain. On a terminal the
command asks for confirmation; deleting the user that it logs in as always needs one.

` + cmdutil.ClientHelp,
		Example:           `  oncemq user delete app`,
		ValidArgsFunction: completeUsers,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().BoolVar(&o.ifExists, "if-exists", false, "succeed if a user does not exist")
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return fmt.Errorf("expected one or more users: %s (see --help)", cmd.UseLine())
		}
		for _, text := range args {
			name, err := parseUser(text)
			if err != nil {
				return err
			}
			if !slices.Contains(o.names, name) {
				o.names = append(o.names, name)
			}
		}
		return client.Run(o.run)
	}
	return cmd
}

// run deletes users and prints the result for each. A failure does not stop the other deletions and
// is returned at the end.
func (o deleteUsersOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	existing, err := fetchUsers(ctx, c, o.names...)
	if err != nil {
		return err
	}
	// Deleting a user closes its connections, so the caller's own comes last.
	names := slices.Clone(o.names)
	own := slices.IndexFunc(names, c.LoggedInAs)
	if own >= 0 {
		names = append(slices.Delete(names, own, own+1), o.names[own])
	}
	switch question := "Delete " + strings.Join(names, ", ") + " and close their connections?"; {
	case o.yes || len(existing) == 0:
	case own >= 0:
		err = env.ConfirmAlways(ctx, "this connection logs in as "+escape.Name(o.names[own])+
			": unless another user may alter the cluster, nobody can manage users and ACLs afterwards", question)
	default:
		err = env.Confirm(ctx, question)
	}
	if err != nil {
		return err
	}
	list := make([]cmdutil.Deletion, len(names))
	for i, name := range names {
		list[i].User = name
		if at := slices.IndexFunc(existing, func(u adminclient.User) bool { return u.Name == name }); at >= 0 {
			var req kmsg.AlterUserSCRAMCredentialsRequest
			for _, m := range mechanismsOf(existing[at]) {
				req.Deletions = append(req.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: name, Mechanism: int8(m)})
			}
			list[i].Err = alterUser(ctx, c, req)
			list[i].Deleted = list[i].Err == nil
		} else if !o.ifExists {
			list[i].Err = errors.New("it does not exist")
		}
	}
	if own < 0 {
		warnOfRemainingACLs(ctx, c, env, list)
	}
	return cmdutil.PrintDeleted(env, list, o.json)
}

// warnOfRemainingACLs names the deleted users whose rights a new user of that name would inherit.
func warnOfRemainingACLs(ctx context.Context, c *cmdutil.Connection, env cmdutil.Env, list []cmdutil.Deletion) {
	all, _ := fetchACLs(ctx, c) // a broker may have no authorizer
	for _, d := range list {
		if principal := userPrefix + d.User; d.Deleted && slices.ContainsFunc(all, func(a adminapi.ACL) bool { return a.Principal == principal }) {
			env.Reporter().Printf("warning: a new user %s would inherit the ACLs of the deleted one; remove them with `oncemq acl delete %s`",
				escape.Name(d.User), textfile.ShellWord(principal))
		}
	}
}
