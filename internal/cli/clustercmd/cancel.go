package clustercmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// cancelOptions is the command line of `cluster cancel-moves`.
type cancelOptions struct {
	adminapi.CancelArguments
	json bool
}

func cancelMovesCommand() *cobra.Command {
	var o cancelOptions
	cmd := &cobra.Command{
		Use:   "cancel-moves [TOPIC]",
		Short: "Cancel the moves of replicas that are in progress",
		Long: `Cancel the moves of one topic, or of all topics. Each partition goes back to the nodes in the column
FROM, and its unfinished copies are deleted.

If you cancel a move from a dead node, no further move of any topic starts from that node until it
returns or you decommission it. With replica.balance=always, balancing starts again within 5
minutes.

Some moves continue, and the command then exits with 1 after it has canceled the others. A rebuild
cannot be canceled. "oncemq node decommission --cancel" ends the moves of a decommission, and
"oncemq topic alter --replication-factor" those that bring a restored topic back to its factor.

` + cmdutil.ClientHelp,
		Example: `  # only print the moves
  oncemq cluster cancel-moves --dry-run
  oncemq cluster cancel-moves payments`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return cmdutil.ExactlyOne("topic")(cmd, args)
		},
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "print the moves without canceling them")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 1 {
			o.Topic = args[0]
		}
		return client.RunAdmin(o.run)
	}
	return cmd
}

func (o cancelOptions) run(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) error {
	result, err := cmdutil.Change(ctx, a, adminapi.CancelMoves, o.CancelArguments)
	if err != nil {
		return fmt.Errorf("cancel moves: %w", err)
	}

	if err := o.print(env, result); err != nil {
		return err
	}
	if len(result.Awaited) > 0 {
		env.Reporter().Printf("warning: canceling ends the evacuation of %s: partitions of any topic that are not moving stay under-replicated "+
			"until it returns or is decommissioned", humanize.Nodes(result.Awaited))
	}

	if result.Required > 0 {
		return fmt.Errorf("cannot cancel the moves of %s, which a rebuild, a decommission or a restore needs; "+
			"`oncemq cluster status` lists them, and --help says how to end them", cmdutil.FormatPartitions(result.Required))
	}
	return nil
}

func (o cancelOptions) print(env cmdutil.Env, plan adminapi.Cancellation) error {
	if err := printMoves(env, plan.Plan, o.DryRun, o.json); err != nil || o.json {
		return err
	}

	switch {
	case plan.Count == 0 && plan.Required > 0:
		return nil // the error explains it
	case plan.Count == 0:
		return escape.Linef(env.Out, "nothing to cancel")
	case o.DryRun:
		return escape.Linef(env.Out, "would cancel the moves of %s", cmdutil.FormatPartitions(plan.Count))
	}
	return escape.Linef(env.Out, "canceled the moves of %s, back to the nodes in FROM", cmdutil.FormatPartitions(plan.Count))
}
