package access

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// The ACL modes.
const (
	aclsOff      = "off"
	aclsAudit    = "audit"
	aclsEnforced = "enforce"
)

// aclModeOptions is the command line of `acl mode`.
type aclModeOptions struct {
	mode string // empty to only show it
	yes  bool   // skip the confirmation prompt
	json bool
}

func aclModeCommand() *cobra.Command {
	var o aclModeOptions
	modes := []string{aclsEnforced, aclsAudit, aclsOff}
	cmd := &cobra.Command{
		Use:   "mode [enforce|audit|off]",
		Short: "Show or set whether ACLs are enforced",
		Long: `Show or set the ACL mode of the whole cluster.

  enforce  Deny what the ACLs do not allow. Rejected if you could not change the mode again.
  audit    Allow everything, and log what enforce would deny.
  off      Allow everything.

To secure a cluster that is in use, set audit, grant access until the logs show no denials, and
then set enforce.

` + cmdutil.ClientHelp,
		Example: `  oncemq acl mode
  oncemq acl mode enforce`,
		ValidArgs: modes,
	}
	cmd.Args = func(_ *cobra.Command, args []string) error {
		o.mode = strings.ToLower(strings.Join(args, " "))
		if len(args) > 0 && !slices.Contains(modes, o.mode) {
			return fmt.Errorf("invalid mode %q: must be enforce, audit or off", o.mode)
		}
		return nil
	}
	client := cmdutil.ClientFlags(cmd)
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(*cobra.Command, []string) error { return client.RunAdmin(o.run) }
	return cmd
}

// run prints the cluster's ACL mode, after changing it if o.mode is set.
func (o aclModeOptions) run(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) error {
	state, err := adminclient.Call(ctx, a.Node(), adminapi.DescribeACLMode, struct{}{}, cmdutil.RequestTimeout)
	if err != nil {
		return fmt.Errorf("get the ACL mode: %w", adminclient.Simplify(err))
	}
	before := state.Mode
	if o.mode != "" {
		if err := o.confirm(ctx, env, state); err != nil {
			return err
		}
		// Setting the same mode matters too: until one is set, the cluster takes no ACLs.
		if state, err = adminclient.Call(ctx, a.Node(), adminapi.SetACLMode, adminapi.ACLModeArguments{Mode: o.mode}, cmdutil.OperationTimeout); err != nil {
			if adminclient.IsUnreachable(err) || adminclient.OutcomeUnknown(err) {
				err = fmt.Errorf("%w\nthe outcome is unknown: check with `oncemq acl mode`", adminclient.Simplify(err))
			}
			return fmt.Errorf("set the ACL mode: %w", err)
		}
	}
	switch {
	case o.json:
		return cmdutil.PrintJSON(env.Out, aclModeResult{state, state.Mode != before})
	case state.Mode != before:
		return escape.Linef(env.Out, "changed the ACL mode from %s to %s", before, state.Mode)
	}
	return escape.Linef(env.Out, "%s", state.Mode)
}

// confirm asks before a change that opens the cluster to everyone, or closes it to everyone.
func (o aclModeOptions) confirm(ctx context.Context, env cmdutil.Env, state adminapi.ACLMode) error {
	question := "Set the ACL mode to " + o.mode + "?"
	switch {
	case o.yes || o.mode == state.Mode:
	case state.Mode == aclsEnforced:
		return env.ConfirmAlways(ctx, "every client that can connect may then read, write and delete everything", question)
	case o.mode == aclsEnforced && state.ACLs == 0:
		return env.ConfirmAlways(ctx, "there are no ACLs, so all clients but super users lose access", question)
	}
	return nil
}

// warnUnlessEnforced tells the user if ACLs have no effect. Other brokers have no mode.
func warnUnlessEnforced(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) {
	state, err := adminclient.Call(ctx, c.Kafka.SeedBrokers()[0], adminapi.DescribeACLMode, struct{}{}, cmdutil.StatusHedgeAfter)
	if err == nil && state.Mode != aclsEnforced {
		env.Reporter().Printf("warning: the ACL mode is %s, so no request is denied until `oncemq acl mode enforce`", state.Mode)
	}
}

// aclModeResult is the output of `acl mode`.
type aclModeResult struct {
	adminapi.ACLMode
	Changed bool `json:"changed"` // true if this command changed the mode
}
