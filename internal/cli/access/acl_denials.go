package access

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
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
the current ACLs and the commands that would permit them. Each node keeps them in memory until it
restarts.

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
	return errors.Join(o.print(env, list), missing.Err())
}

func (o denialsOptions) print(env cmdutil.Env, list []adminclient.Denial) error {
	if o.json {
		return cmdutil.PrintJSON(env.Out, list...)
	}
	if len(list) == 0 {
		env.Reporter().Printf("no denials or failed logins found in the last 24 hours")
		return nil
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
	if err := t.Print(env.Out); err != nil {
		return err
	}
	_, err := fmt.Fprint(env.Out, formatRemedies(list))

	if slices.ContainsFunc(list, func(d adminclient.Denial) bool { return d.Principal == userPrefix+"ANONYMOUS" && len(d.Remedies) > 0 }) {
		env.Reporter().Printf("warning: an ACL for User:ANONYMOUS applies to every client without a login; give the client a login instead")
	}
	return err
}

// formatRemedies lists the commands for each missing right once, although several requests and
// addresses may have needed it.
func formatRemedies(list []adminclient.Denial) string {
	var rights []string
	remedies := make(map[string][]adminclient.Remedy)
	for _, d := range list {
		right := fmt.Sprintf("%s %v on %v", d.Principal, d.Operation, adminapi.ACLResource{Type: d.Type, Name: d.Name})
		for _, r := range d.Remedies {
			if remedies[right] == nil {
				rights = append(rights, right)
			}
			if !slices.Contains(remedies[right], r) {
				remedies[right] = append(remedies[right], r)
			}
		}
	}
	var text strings.Builder
	for _, right := range rights {
		fmt.Fprintf(&text, "\nTo permit %s:\n", escape.Text(right))
		for _, r := range remedies[right] {
			fmt.Fprintf(&text, "  %s:\n    %s\n", r.Purpose, escape.Text(r.Command))
		}
	}
	return text.String()
}
