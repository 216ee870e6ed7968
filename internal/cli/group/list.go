package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// listOptions is the command line of `group list`.
type listOptions struct {
	states []string // values from groupStates; empty: all
	json   bool
}

func listCommand() *cobra.Command {
	var o listOptions
	var states []string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List consumer groups and share groups",
		Long: `List consumer groups and share groups in alphabetical order.

  STATE      Stable (members are consuming), Empty (no members), or PreparingRebalance,
             CompletingRebalance, Assigning and Reconciling (partitions are being reassigned).
  PROTOCOL   Protocol type: consumer, share, or another use of groups such as connect.
  MEMBERS    Number of members.
  TYPE       share for a share group. Otherwise the members' group.protocol: classic, or consumer
             if the broker assigns partitions.

` + cmdutil.ClientHelp,
		Example: `  oncemq group list
  # groups without members
  oncemq group list --state Empty --json | jq -r .group`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().StringSliceVar(&states, "state", nil, "list only groups in `STATE[,...]`")
	cmdutil.CompleteWord(cmd, "state", groupStates...)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.states, err = cmdutil.ParseFlag("--state", states, parseGroupStates); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

// groupStates are the states of a consumer group. The last two occur only with the KIP-848
// protocol.
var groupStates = []string{"Empty", "Stable", "PreparingRebalance", "CompletingRebalance", "Dead", "Assigning", "Reconciling"}

// parseGroupStates parses state names, ignoring case. Its errors are usage errors.
func parseGroupStates(names []string) ([]string, error) {
	states := make([]string, len(names))
	for i, name := range names {
		at := slices.IndexFunc(groupStates, func(state string) bool { return strings.EqualFold(state, name) })
		if at < 0 {
			return nil, fmt.Errorf("unknown state %q: must be one of %s", name, strings.Join(groupStates, ", "))
		}
		states[i] = groupStates[at]
	}
	return states, nil
}

// run prints the groups sorted by name. If a coordinator fails, it prints what is known
// and then returns an error.
func (o listOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	var missing adminclient.Failures
	list := c.Leaders(env.Now).ListGroups(ctx, o.states, &missing)
	described := c.GroupMembers(ctx, adminclient.ByCoordinator(list))
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	for i, g := range list {
		switch d := described[g.Group]; {
		case d.Err == nil:
			list[i].Members = new(len(d.Value.Members))
		case !errors.Is(d.Err, adminclient.ErrNoGroup): // deleted since it was listed, or of an unknown type
			missing.Add(d.Err, "count the members of group %s", escape.Name(g.Group))
		}
	}
	return errors.Join(printGroups(env, list, o.json), missing.Err())
}

func printGroups(env cmdutil.Env, list []adminclient.ListedGroup, asJSON bool) error {
	if asJSON || len(list) == 0 {
		return cmdutil.PrintJSON(env.Out, list...)
	}
	t := cmdutil.NewTable("GROUP", "STATE", "PROTOCOL", "MEMBERS", "TYPE")
	for _, g := range list {
		t.Add(g.Group, g.State, cmp.Or(g.ProtocolType, "-"), cmdutil.NumberOr(g.Members, "?"), g.Type)
	}
	return t.Print(env.Out)
}
