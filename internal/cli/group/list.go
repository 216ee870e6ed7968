package group

import (
	"cmp"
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
)

// listOptions is the command line of `group list`.
type listOptions struct {
	states []string      // values from groupStates; empty: all
	idle   time.Duration // 0: all
	json   bool
}

func listCommand() *cobra.Command {
	var o listOptions
	var states []string
	var idle string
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
  IDLE       Time since a consumer group last had a member or committed an offset. Committed offsets
             do not expire by default; "oncemq group delete --idle" deletes abandoned groups. Only
             OnceMQ reports it, from cluster version 6.

If there are queues with dead-letter topics, OPEN DEAD LETTERS counts their failed records that are
neither retried nor skipped.

` + cmdutil.ClientHelp,
		Example: `  oncemq group list
  # groups without members
  oncemq group list --state Empty --json | jq -r .group
  # consumer groups that look abandoned
  oncemq group list --idle 30d`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().StringSliceVar(&states, "state", nil, "list only groups in `STATE[,...]`")
	cmdutil.CompleteWord(cmd, "state", groupStates...)
	cmd.Flags().StringVar(&idle, "idle", "", "list only consumer groups that have been idle for at least `TIME`, such as 30d")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.states, err = cmdutil.ParseFlag("--state", states, parseGroupStates); err != nil {
			return err
		}
		if cmd.Flags().Changed("idle") {
			if o.idle, err = cmdutil.ParseFlag("--idle", idle, parseIdle); err != nil {
				return err
			}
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
	if o.idle > 0 {
		list = selectIdle(list, o.idle, &missing)
	}

	// An idle group has no members to count, and there can be very many of those.
	isIdle := func(g adminclient.ListedGroup) bool { return g.Idle != nil && *g.Idle > 0 }
	described := c.GroupMembers(ctx, adminclient.ByCoordinator(slices.DeleteFunc(slices.Clone(list), isIdle)))
	addOpenLetters(ctx, c, list)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	for i, g := range list {
		switch d := described[g.Group]; {
		case isIdle(g):
			list[i].Members = new(0)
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

	columns := []any{"GROUP", "STATE", "PROTOCOL", "MEMBERS", "TYPE", "IDLE"}
	if slices.ContainsFunc(list, func(g adminclient.ListedGroup) bool { return g.Open != nil || g.OpenUnknown }) {
		columns = append(columns, "OPEN DEAD LETTERS")
	}

	t := cmdutil.NewTable(columns...)
	for _, g := range list {
		open := cmdutil.NumberOr(g.Open, "-")
		if g.OpenUnknown {
			open = "?"
		}
		cells := []any{g.Group, g.State, cmp.Or(g.ProtocolType, "-"), cmdutil.NumberOr(g.Members, "?"), g.Type, formatIdle(g.Idle), open}
		t.Add(cells[:len(columns)]...)
	}
	return t.Print(env.Out)
}
