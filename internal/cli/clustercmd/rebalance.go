package clustercmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// rebalanceOptions is the command line of `cluster rebalance`.
type rebalanceOptions struct {
	// includePinned also moves the partitions that an operator has placed.
	includePinned bool
	dryRun        bool // only print the moves
	wait          bool // until no partition is moving, and the leaders are gathered
	json          bool
}

func rebalanceCommand() *cobra.Command {
	var o rebalanceOptions
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Even out the replicas over the nodes",
		Long: `Move replicas so that each partition spans as many racks as possible and the nodes have about the
same load. Partitions that are moving, have a replica on a node that is down, or were placed with
kafka-reassign-partitions stay where they are. Clients keep working meanwhile, and
replica.catchup.rate limits the copying. This also gathers or spreads each topic as its
dedup.placement says.

Each topic's preferred leaders are spread over the nodes, and the topics that are kept together are
spread among themselves. --wait also elects the preferred leaders of those topics, and waits until
each has one leader. If it gathers no further topic for two minutes, it says why and fails.

` + cmdutil.WaitHelp + "\n\n" + cmdutil.ClientHelp,
		Example: `  # only print the moves
  oncemq cluster rebalance --dry-run
  oncemq cluster rebalance --wait`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "print the moves without starting them")
	cmd.Flags().BoolVar(&o.includePinned, "include-pinned", false, "also move partitions that were placed with kafka-reassign-partitions")
	cmdutil.WaitFlag(cmd, &o.wait, "no partition is moving, and each topic that is kept together has one leader")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmdutil.ExclusiveFlags(cmd, "wait", "dry-run"); err != nil {
			return err
		}
		return client.RunAdmin(o.run)
	}
	return cmd
}

// plannedMove is one line of the output of `cluster rebalance` and `cluster cancel-moves`.
type plannedMove struct {
	adminapi.Move
	DryRun bool `json:"dry_run"` // true if this is only a preview
}

// run starts and prints the moves that even out the replicas.
func (o rebalanceOptions) run(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) error {
	var plan adminapi.Plan
	s, err := a.CurrentStatus(ctx, adminapi.StatusArguments{})
	if err == nil {
		plan, err = cmdutil.Change(ctx, a, adminapi.Rebalance, adminapi.RebalanceArguments{IncludePinned: o.includePinned, DryRun: o.dryRun})
	}
	if err != nil {
		return fmt.Errorf("rebalance: %w", err)
	}
	if down := nodeIDs(s, func(n adminapi.Node) bool { return !n.Up }); len(down) > 0 {
		env.Reporter().Printf("warning: no response from %s: partitions with a replica there are left out", humanize.Nodes(down))
	}
	if plan.Pinned > 0 {
		env.Reporter().Printf("leaving out %s placed with kafka-reassign-partitions; --include-pinned overrides that", cmdutil.FormatPartitions(plan.Pinned))
	}
	if plan.WithoutSpace > 0 {
		env.Reporter().Printf("warning: leaving out %s for lack of disk space; see `oncemq node list`", cmdutil.FormatPartitions(plan.WithoutSpace))
	}
	if err := o.print(env, plan, s.Moving); err != nil || !o.wait {
		return err
	}

	return o.await(ctx, env, a, plan, s.Moving)
}

// await waits until the moves have ended and the leaders are gathered. moving counts the partitions
// that were moving before.
func (o rebalanceOptions) await(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin, plan adminapi.Plan, moving int) error {
	// Only the node that gave the latest status is known to have seen the moves end.
	list := func() (topicPartitions, error) { return listPartitions(ctx, a.Node()) }
	if _, err := a.Wait(ctx, adminapi.StatusArguments{}, untilRebalanced(env.Reporter(), plan, list)); err != nil {
		return err
	}
	if !o.json && plan.Count+moving > 0 {
		if err := escape.Linef(env.Out, "no partition is moving any more"); err != nil {
			return err
		}
	}
	if len(plan.Together) == 0 {
		return nil
	}

	g := gatherer{
		reporter: env.Reporter(),
		topics:   plan.Together,
		list:     list,
		elect:    func(topics []kmsg.ElectLeadersRequestTopic) error { return electPreferred(ctx, a.Node(), topics) },
		elected:  map[string]bool{},
		now:      env.Now,
	}
	if _, err := a.Wait(ctx, adminapi.StatusArguments{}, g.progress); err != nil || o.json || len(g.elected) == 0 {
		return err
	}
	return escape.Linef(env.Out, "gathered the leaders of %s", humanize.Count(int64(len(g.elected)), "topic"))
}

// print prints a plan. moving counts the partitions that were moving before.
func (o rebalanceOptions) print(env cmdutil.Env, plan adminapi.Plan, moving int) error {
	if err := printMoves(env, plan, o.dryRun, o.json); err != nil || o.json {
		return err
	}

	switch {
	case plan.Count == 0 && moving > 0:
		return escape.Linef(env.Out, "nothing more to move; %s still moving", humanize.Count(int64(moving), "partition"))
	case plan.Count == 0:
		return escape.Linef(env.Out, "nothing to move")
	case o.dryRun:
		return escape.Linef(env.Out, "would move %s", cmdutil.FormatPartitions(plan.Count))
	}
	return escape.Linef(env.Out, "moving %s", cmdutil.FormatPartitions(plan.Count))
}

// printMoves prints the moves of a plan, if it has any, as a table or as JSON.
func printMoves(env cmdutil.Env, plan adminapi.Plan, dryRun, json bool) error {
	if len(plan.Moves) < plan.Count {
		env.Reporter().Printf("listing only %s of %s moves", humanize.Int(int64(len(plan.Moves))), humanize.Int(int64(plan.Count)))
	}

	t := cmdutil.NewTable("TOPIC", "PARTITION", "FROM", "TO")
	var lines []plannedMove
	for _, m := range plan.Moves {
		t.Add(m.Topic, m.Partition, humanize.IDs(m.From), humanize.IDs(m.To))
		lines = append(lines, plannedMove{m, dryRun})
	}

	switch {
	case json:
		return cmdutil.PrintJSON(env.Out, lines...)
	case plan.Count == 0:
		return nil
	}
	return t.Print(env.Out)
}
