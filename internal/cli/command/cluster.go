package command

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// confirmHelp and waitHelp describe --yes and --wait of the node and cluster commands.
const (
	confirmHelp = `The command says what will happen and asks for confirmation. Without a terminal, --yes is required.`
	waitHelp    = `--wait shows the progress until the end. Ctrl-C ends only the wait.`
)

func clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Show the state of a cluster, rebalance, recover or fork it, and finalize an upgrade",
		Long: `Manage a OnceMQ cluster. Any node accepts these commands on its Kafka port. "oncemq node" manages
single nodes.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(clusterStatusCommand(), clusterRebalanceCommand(), clusterFinalizeCommand(), clusterRecoverCommand(), clusterForkCommand())
	return cmd
}

func clusterStatusCommand() *cobra.Command {
	var o cli.ClusterStatusOptions
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the nodes, the metadata quorum and the partitions that need attention",
		Long: `Show the cluster version, the metadata quorum and the nodes (see "oncemq node list --help"). Then
list the partitions that are leaderless, under-replicated or moving, in that order.

  REPLICAS          Nodes that store the partition, including those being added or removed.
  IN SYNC           Replicas that are up and have all acknowledged records.
  ADDING, REMOVING  Replicas of a move that is in progress.
  WAITS FOR         What must happen next.

The command also responds when nodes are down or frozen. Without a majority it warns that the result
may be outdated. An unhealthy cluster is a result, so the exit code is 0.

` + clientHelp,
		Example: `  oncemq cluster status
  # before stopping the next node
  oncemq cluster status --wait
  oncemq cluster status --json | jq .under_replicated`,
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().IntVar(&o.Limit, "limit", 50, "list at most `N` partitions")
	cmd.Flags().BoolVar(&o.Wait, "wait", false, "first wait until all metadata voters are up and no partition is leaderless, under-replicated or moving")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.Limit < 0 || o.Limit > adminapi.ListedMax {
			return fmt.Errorf("--limit: invalid value %d: must be from 0 to %d", o.Limit, adminapi.ListedMax)
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.ClusterStatus(cmd.Context(), environment(), o))
	}
	return cmd
}

func clusterRebalanceCommand() *cobra.Command {
	var o cli.RebalanceOptions
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Even out the replicas over the nodes",
		Long: `Move replicas so that each partition spans as many racks as possible and the nodes have about the
same load. Partitions that are moving, have a replica on a node that is down, or were placed with
kafka-reassign-partitions stay where they are. Clients keep working meanwhile, and
replica.catchup.rate limits the copying.

` + waitHelp + "\n\n" + clientHelp,
		Example: `  # only print the moves
  oncemq cluster rebalance --dry-run
  oncemq cluster rebalance --wait`,
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "print the moves without starting them")
	cmd.Flags().BoolVar(&o.IncludePinned, "include-pinned", false, "also move partitions that were placed with kafka-reassign-partitions")
	waitFlag(cmd, &o.Wait, "no partition is moving")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if err := exclusiveFlags(cmd, "wait", "dry-run"); err != nil {
			return err
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.Rebalance(cmd.Context(), environment(), o))
	}
	return cmd
}

func clusterFinalizeCommand() *cobra.Command {
	var o cli.FinalizeOptions
	var without []string
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Raise the cluster version after an upgrade",
		Long: `Raise the cluster version, once all nodes run the new release. Until then the nodes write only the
old formats, so each can be rolled back, and nodes cannot be added, replaced or removed. New clusters
start at the newest version.

This cannot be undone: an older release can then neither open a data directory nor join the cluster.
If the command fails halfway, run it again.

` + confirmHelp + "\n\n" + clientHelp,
		Example: `  oncemq cluster finalize
  # node 3 is dead, and will be replaced afterward
  oncemq cluster finalize --without 3`,
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().StringSliceVar(&without, "without", nil, "do not wait for `NODE`, which is down; may be repeated")
	_ = cmd.RegisterFlagCompletionFunc("without", completeNodes)
	yesFlag(cmd, &o.Yes)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.Without, err = parseFlag("--without", without, parseNodeIDs); err != nil {
			return err
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.Finalize(cmd.Context(), environment(), o))
	}
	return cmd
}

// waitFlag adds --wait.
func waitFlag(cmd *cobra.Command, to *bool, until string) {
	cmd.Flags().BoolVar(to, "wait", false, "show the progress until "+until)
}
