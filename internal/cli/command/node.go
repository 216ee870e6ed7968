package command

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
)

func nodeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "node",
		Short: "List, drain and decommission nodes",
		Long: `Manage the nodes of a OnceMQ cluster. To add a node, start it with "oncemq serve --join". To replace
a node's disk, run the node's usual command on an empty data directory.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(nodeListCommand(), nodeDrainCommand(), nodeDecommissionCommand())
	return cmd
}

func nodeListCommand() *cobra.Command {
	var o cli.ListNodesOptions
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List nodes",
		Long: `List the nodes of the cluster.

  ADDRESS       Address that the node advertises to clients.
  PEER ADDRESS  Address at which the other nodes reach it.
  STATUS        "up" if the node responded within a second, else "down".
  STATE         active, drained, decommissioning or removed.
  METADATA      Role in the metadata quorum: leader, voter or observer.
  REPLICAS      Partition replicas, including those being added or removed.
  LEADERS       Partitions that the node leads.
  FREE          Free space on the disk of its data directory.

` + clientHelp,
		Example: `  oncemq node list
  oncemq node list --json | jq 'select(.up | not) | .node'`,
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().BoolVar(&o.All, "all", false, "include removed nodes")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.ListNodes(cmd.Context(), environment(), o))
	}
	return cmd
}

func nodeDrainCommand() *cobra.Command {
	var o cli.NodeStateOptions
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move leaders away from a node",
		Long: `Move the leaders away from a node, for example before maintenance. The node keeps its replicas, and
keeps leading the partitions that have no replica on an active node. It stays drained across
restarts, until --cancel makes it active again.

` + waitHelp + "\n\n" + clientHelp,
		Example: `  oncemq node drain 2 --wait
  oncemq node drain 2 --cancel`,
	}
	waitFlag(cmd, &o.Wait, "the leaders have moved")
	return withNodeState(cmd, &o, cli.DrainNode)
}

func nodeDecommissionCommand() *cobra.Command {
	var o cli.NodeStateOptions
	cmd := &cobra.Command{
		Use:   "decommission NODE",
		Short: "Move all replicas away from a node and remove it",
		Long: `Move all replicas of a node to other nodes, and then remove the node for good. Its ID is never used
again. Keep the node running until it is removed, unless it is dead already. The command is rejected
if the other nodes are too few for a topic's replication factor.

Until the node is removed, --cancel makes it active again. Replicas that have moved stay where they
are; "oncemq cluster rebalance" moves some back.

` + confirmHelp + "\n" + waitHelp + "\n\n" + clientHelp,
		Example: `  oncemq node decommission 4 --wait
  oncemq node decommission 4 --cancel`,
	}
	waitFlag(cmd, &o.Wait, "the node is removed")
	yesFlag(cmd, &o.Yes)
	return withNodeState(cmd, &o, cli.DecommissionNode)
}

// withNodeState adds the argument and the flags that drain and decommission share.
func withNodeState(cmd *cobra.Command, o *cli.NodeStateOptions, run func(context.Context, cli.Env, cli.NodeStateOptions) error) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = exactlyOne("node ID"), firstArgOnly(completeNodes)
	brokers := brokersFlag(cmd)
	cmd.Flags().BoolVar(&o.Cancel, "cancel", false, "make the node active again")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := exclusiveFlags(cmd, "cancel", "wait"); err != nil {
			return err
		}
		ids, err := parseNodeIDs(args)
		if err != nil {
			return err
		}
		o.Node = ids[0]
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(run(cmd.Context(), environment(), *o))
	}
	return cmd
}

// parseNodeIDs parses distinct node IDs.
func parseNodeIDs(texts []string) (ids []int32, err error) {
	for _, text := range texts {
		id, err := strconv.ParseInt(text, 10, 32)
		if err != nil || id < 1 {
			return nil, fmt.Errorf("invalid node ID %q: must be a number from `oncemq node list`", text)
		}
		if slices.Contains(ids, int32(id)) {
			return nil, fmt.Errorf("node %d is given more than once", id)
		}
		ids = append(ids, int32(id))
	}
	return ids, nil
}

// completeNodes completes a node ID.
func completeNodes(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	return fetchNames(cmd, nil, cli.NodeIDs), cobra.ShellCompDirectiveNoFileComp
}
