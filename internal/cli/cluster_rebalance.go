package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// RebalanceOptions configures Rebalance.
type RebalanceOptions struct {
	Brokers Brokers
	// IncludePinned also moves the partitions that an operator has placed.
	IncludePinned bool
	DryRun        bool // only print the moves
	Wait          bool // until no partition is moving
	JSON          bool
}

// plannedMove is one line of the output of Rebalance.
type plannedMove struct {
	adminapi.Move
	DryRun bool `json:"dry_run"`
}

// Rebalance starts and prints the moves that even out the replicas.
func Rebalance(ctx context.Context, env Env, o RebalanceOptions) error {
	return administerCluster(ctx, env, o.Brokers, o.run)
}

func (o RebalanceOptions) run(ctx context.Context, env Env, a *clusterAdmin) error {
	var plan adminapi.Plan
	s, err := a.currentStatus(ctx, adminapi.StatusArguments{})
	if err == nil {
		plan, err = change(ctx, a, adminapi.Rebalance, adminapi.RebalanceArguments{IncludePinned: o.IncludePinned, DryRun: o.DryRun})
	}
	if err != nil {
		return fmt.Errorf("rebalance: %w", err)
	}
	if down := nodeIDs(s, func(n adminapi.Node) bool { return !n.Up }); len(down) > 0 {
		env.reporter().printf("warning: no response from %s: partitions with a replica there are left out", nameNodes(down))
	}
	if plan.Pinned > 0 {
		env.reporter().printf("leaving out %s placed with kafka-reassign-partitions; --include-pinned overrides that", formatPartitions(plan.Pinned))
	}
	if err := o.print(env, plan, s.Moving); err != nil || !o.Wait {
		return err
	}
	if _, err := a.wait(ctx, env, adminapi.StatusArguments{}, untilMoved); err != nil || o.JSON || plan.Count+s.Moving == 0 {
		return err
	}
	return escape.Linef(env.Out, "all moves are complete")
}

// print prints a plan. moving counts the partitions that were moving before.
func (o RebalanceOptions) print(env Env, plan adminapi.Plan, moving int) error {
	if len(plan.Moves) < plan.Count {
		env.reporter().printf("listing only %s of %s moves", humanize.Int(int64(len(plan.Moves))), humanize.Int(int64(plan.Count)))
	}
	t := newTable("TOPIC", "PARTITION", "FROM", "TO")
	var lines []plannedMove
	for _, m := range plan.Moves {
		t.add(m.Topic, m.Partition, formatNodes(m.From), formatNodes(m.To))
		lines = append(lines, plannedMove{m, o.DryRun})
	}
	switch {
	case o.JSON:
		return PrintJSON(env.Out, lines...)
	case plan.Count == 0 && moving > 0:
		return escape.Linef(env.Out, "nothing more to move; %s still moving", FormatCount(int64(moving), "partition"))
	case plan.Count == 0:
		return escape.Linef(env.Out, "nothing to move")
	case o.DryRun:
		return errors.Join(t.print(env.Out), escape.Linef(env.Out, "would move %s", formatPartitions(plan.Count)))
	}
	return errors.Join(t.print(env.Out), escape.Linef(env.Out, "moving %s", formatPartitions(plan.Count)))
}
