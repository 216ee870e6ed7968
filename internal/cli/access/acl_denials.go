package access

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// denialsOptions is the command line of `acl denials`.
type denialsOptions struct {
	selected adminapi.DenialsArguments
	json     bool
}

func aclDenialsCommand() *cobra.Command {
	var o denialsOptions
	cmd := &cobra.Command{
		Use:   "denials [PRINCIPAL]",
		Short: "List recent denials and failed logins",
		Long: `List the denials and failed logins of the last 24 hours, the latest first, with their reasons by
the current ACLs. Each node keeps them in memory until it restarts. --json adds the commands that
would permit each.

` + cmdutil.ClientHelp,
		Example: `  oncemq acl denials
  oncemq acl denials User:app --json`,
		ValidArgsFunction: completeUsers,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().BoolVar(&o.selected.Probes, "probes", false, "include the lookups that the console and the commands make on their own; implied by PRINCIPAL")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		principals, err := parsePrincipals(args)
		switch {
		case err != nil:
			return err
		case len(principals) > 1:
			return fmt.Errorf("expected at most one principal: %s (see --help)", cmd.UseLine())
		case len(principals) == 1:
			o.selected.Principal = principals[0]
		}
		return client.Run(o.run)
	}
	return cmd
}

// run prints the denials. If a node fails, it prints those of the others and then returns an error.
func (o denialsOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	admin := cmdutil.NewClusterAdmin(c)
	if _, err := admin.Status(ctx, adminapi.StatusArguments{}, false); err != nil { // finds a node that responds
		return fmt.Errorf("list denials: %w", err)
	}
	var missing adminclient.Failures
	list, truncated, err := c.ListDenials(ctx, admin.Node(), o.selected, &missing)
	if err != nil {
		return err
	}
	if truncated {
		env.Reporter().Printf("warning: there were too many denials to keep; the clients with the most have lost their oldest")
	}
	if o.json || len(list) == 0 {
		return errors.Join(cmdutil.PrintJSON(env.Out, list...), missing.Err())
	}
	t := cmdutil.NewTable("LAST", "COUNT", "PRINCIPAL", "ADDRESS", "ACTION", "NEEDS", "REASON")
	for _, d := range list {
		principal, needs, reason := d.Principal, "-", d.Explanation
		if principal == "" {
			principal = "?"
		}
		if d.Operation != 0 {
			needs = fmt.Sprintf("%v on %v", d.Operation, adminapi.ACLResource{Type: d.Type, Name: d.Name})
		}
		if len(d.DenyACLs) > 0 {
			reason = "ACL: " + d.DenyACLs[0].String()
		}
		if d.Probe {
			reason = "(probe) " + reason
		}
		if d.AuditOnly {
			reason = "(audit only) " + reason
		}
		t.Add(time.UnixMilli(d.Last).Format(time.DateTime), d.Count, principal, d.Address, d.Action, needs, reason)
	}
	return errors.Join(t.Print(env.Out), missing.Err())
}
