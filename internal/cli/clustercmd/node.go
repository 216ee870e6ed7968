package clustercmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// NodeCommand returns `oncemq node`.
func NodeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "node",
		Short: "List, drain and decommission nodes",
		Long: `Manage the nodes of a OnceMQ cluster. To add a node, start it with "oncemq serve --join". To replace
a node's disk, run the node's usual command on an empty data directory.`,
	}
	return cmdutil.WithSubcommands(cmd, nodeListCommand(), nodeDrainCommand(), nodeDecommissionCommand())
}

// listNodesOptions is the command line of `node list`.
type listNodesOptions struct {
	all  bool // include removed nodes
	json bool
}

func nodeListCommand() *cobra.Command {
	var o listNodesOptions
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
  FULL IN       Time until that disk is full at the rate of the last day, or "-" if it is not
                filling. "?" in the node's first minute.

` + cmdutil.ClientHelp,
		Example: `  oncemq node list
  oncemq node list --json | jq 'select(.up | not) | .node'`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().BoolVar(&o.all, "all", false, "include removed nodes")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(*cobra.Command, []string) error { return client.RunAdmin(o.run) }
	return cmd
}

// listedNode is one line of the output of `node list`.
type listedNode struct {
	adminapi.Node
	MetadataRole string `json:"metadata_role"` // "leader", "voter", "observer" or "none"
}

// run prints the nodes of a cluster.
func (o listNodesOptions) run(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) error {
	s, err := a.Status(ctx, adminapi.StatusArguments{}, false)
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}
	warnIfOutdated(env, s)
	if o.json {
		return cmdutil.PrintJSON(env.Out, listedNodes(s, o.all)...)
	}
	return nodeTable(s, o.all).Print(env.Out)
}

func listedNodes(s adminapi.Status, all bool) (nodes []listedNode) {
	for _, n := range s.Nodes {
		if all || n.State != adminapi.NodeRemoved {
			nodes = append(nodes, listedNode{n, metadataRole(s.Quorum, n.ID)})
		}
	}
	return nodes
}

func nodeTable(s adminapi.Status, all bool) *cmdutil.Table {
	t := cmdutil.NewTable("NODE", "ADDRESS", "PEER ADDRESS", "RACK", "STATUS", "STATE", "METADATA", "REPLICAS", "LEADERS", "FREE", "FULL IN")
	for _, n := range listedNodes(s, all) {
		status, free := "down", "?"
		if n.Up {
			status = "up"
		}
		if n.FreeBytes != nil {
			free = cmdutil.FormatBytes(float64(*n.FreeBytes))
		}
		t.Add(n.ID, cmp.Or(n.Address, "-"), cmp.Or(n.PeerAddress, "-"), cmp.Or(n.Rack, "-"), status, n.State, n.MetadataRole, n.Replicas, n.Leaders,
			free, describeFullIn(n.Node))
	}
	return t
}

// nodeStateOptions is the command line of `node drain` and `node decommission`.
type nodeStateOptions struct {
	node   int32
	state  adminapi.NodeState // NodeDrained or NodeDecommissioning
	cancel bool               // make the node active again
	wait   bool               // until the node's leaderships or replicas have moved
	yes    bool               // skip the confirmation prompt
	json   bool
}

func nodeDrainCommand() *cobra.Command {
	var o nodeStateOptions
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move leaders away from a node",
		Long: `Move the leaders away from a node, for example before maintenance. The node keeps its replicas, and
keeps leading the partitions that have no replica on an active node. It stays drained across
restarts, until --cancel makes it active again.

` + cmdutil.WaitHelp + "\n\n" + cmdutil.ClientHelp,
		Example: `  oncemq node drain 2 --wait
  oncemq node drain 2 --cancel`,
	}
	cmdutil.WaitFlag(cmd, &o.wait, "the leaders have moved")
	return withNodeState(cmd, &o, adminapi.NodeDrained)
}

func nodeDecommissionCommand() *cobra.Command {
	var o nodeStateOptions
	cmd := &cobra.Command{
		Use:   "decommission NODE",
		Short: "Move all replicas away from a node and remove it",
		Long: `Move all replicas of a node to other nodes, and then remove the node for good. Its ID is never used
again. Keep the node running until it is removed, unless it is dead already. The command is rejected
if the other nodes are too few for a topic's replication factor.

Until the node is removed, --cancel makes it active again. That ends the unfinished moves. Replicas
that have moved stay where they are; "oncemq cluster rebalance" moves some back.

` + cmdutil.ConfirmHelp + "\n" + cmdutil.WaitHelp + "\n\n" + cmdutil.ClientHelp,
		Example: `  oncemq node decommission 4 --wait
  oncemq node decommission 4 --cancel`,
	}
	cmdutil.WaitFlag(cmd, &o.wait, "the node is removed")
	cmdutil.YesFlag(cmd, &o.yes)
	return withNodeState(cmd, &o, adminapi.NodeDecommissioning)
}

// withNodeState adds the argument and the flags that drain and decommission share.
func withNodeState(cmd *cobra.Command, o *nodeStateOptions, state adminapi.NodeState) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = cmdutil.ExactlyOne("node ID"), cmdutil.FirstArgOnly(cmdutil.CompleteNodes)
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().BoolVar(&o.cancel, "cancel", false, "make the node active again")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cmdutil.ExclusiveFlags(cmd, "cancel", "wait"); err != nil {
			return err
		}
		ids, err := cmdutil.ParseNodeIDs(args)
		if err != nil {
			return err
		}
		o.node, o.state = ids[0], state
		return client.RunAdmin(o.run)
	}
	return cmd
}

// changedNode is the output of `node drain` and `node decommission`.
type changedNode struct {
	Node    int32              `json:"node"`
	State   adminapi.NodeState `json:"state"`   // the node's state when the command ends
	Changed bool               `json:"changed"` // false if there was nothing to do
}

// run takes the node to o.state, or with --cancel out of it. Repeating it is no error.
func (o nodeStateOptions) run(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) error {
	verb, done := "drain", untilDrained(o.node)
	if o.state == adminapi.NodeDecommissioning {
		verb, done = "decommission", untilRemoved(o.node)
	}
	if o.cancel {
		verb = "cancel the " + verb + " of"
	}
	c, err := o.setState(ctx, env, a, o.state)
	if err != nil {
		return fmt.Errorf("%s node %d: %w", verb, o.node, err)
	}
	if !o.json {
		err = escape.Linef(env.Out, "%v", c)
	}
	if err == nil && o.wait && c.State == o.state {
		err = c.wait(ctx, env, a, done, o.json)
	}
	if o.json {
		return cmp.Or(err, cmdutil.PrintJSON(env.Out, c))
	}
	return err
}

func (o nodeStateOptions) setState(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin, state adminapi.NodeState) (changedNode, error) {
	s, err := a.CurrentStatus(ctx, adminapi.StatusArguments{})
	if err != nil {
		return changedNode{}, err
	}
	n, ok := findNode(s, o.node)
	c, draining := changedNode{Node: o.node, State: n.State}, state == adminapi.NodeDrained
	arguments := adminapi.NodeStateArguments{Node: o.node, State: state}
	switch {
	case !ok:
		return c, unknownNodeError(s, o.node)
	case n.State == adminapi.NodeRemoved && (draining || o.cancel):
		return c, fmt.Errorf("the node is removed: to use its machine again, start it on an empty data directory with --join")
	case n.State == adminapi.NodeDecommissioning && draining:
		return c, fmt.Errorf("the node is being decommissioned: `oncemq node decommission %d --cancel` stops that", o.node)
	case n.State == adminapi.NodeRemoved, (n.State == state) != o.cancel:
		return c, nil
	case o.cancel:
		arguments.From, arguments.State = state, adminapi.NodeActive
	case draining && n.SoleLeaders > 0:
		defer func() {
			if err == nil {
				env.Reporter().Printf("warning: node %d keeps leading %s without a replica on an active node", o.node, cmdutil.FormatPartitions(n.SoleLeaders))
			}
		}()
	case !draining && !o.yes:
		if err := confirmDecommission(ctx, env, a, n); err != nil {
			return c, err
		}
	}
	_, err = cmdutil.Change(ctx, a, adminapi.SetNodeState, arguments)
	return changedNode{o.node, arguments.State, true}, err
}

// confirmDecommission asks only if the cluster would accept the decommission.
func confirmDecommission(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin, n adminapi.Node) error {
	arguments := adminapi.NodeStateArguments{Node: n.ID, State: adminapi.NodeDecommissioning, DryRun: true}
	if _, err := adminclient.Call(ctx, a.Node(), adminapi.SetNodeState, arguments, cmdutil.RequestTimeout); err != nil {
		return adminclient.Simplify(err)
	}
	consequences := fmt.Sprintf("this moves %s from node %d (%s) to other nodes and then removes the node for good: "+
		"its ID and its data directory cannot be used again", humanize.Count(int64(n.Replicas), "replica"), n.ID, n.Address)
	return env.ConfirmAlways(ctx, consequences, fmt.Sprintf("Decommission node %d?", n.ID))
}

// wait waits for a goal and updates State.
func (c *changedNode) wait(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin, done cmdutil.Goal, quiet bool) error {
	s, err := a.Wait(ctx, adminapi.StatusArguments{}, done)
	if n, ok := findNode(s, c.Node); ok {
		c.State = n.State
	}
	switch {
	case err != nil || quiet:
		return err
	case c.State == adminapi.NodeRemoved:
		return escape.Linef(env.Out, "node %d is removed: disable its service and delete its data directory", c.Node)
	}
	return escape.Linef(env.Out, "node %d is drained", c.Node)
}

// String formats the outcome as text.
func (c changedNode) String() string {
	switch {
	case !c.Changed:
		return fmt.Sprintf("node %d is %s: nothing was changed", c.Node, c.State)
	case c.State == adminapi.NodeDrained:
		return fmt.Sprintf("draining node %d", c.Node)
	case c.State == adminapi.NodeDecommissioning:
		return fmt.Sprintf("decommissioning node %d", c.Node)
	}
	return fmt.Sprintf("node %d is active again", c.Node)
}

func untilDrained(node int32) cmdutil.Goal {
	return func(s adminapi.Status) (cmdutil.WorkLeft, error) {
		n, _ := findNode(s, node)
		if n.State == adminapi.NodeActive {
			return cmdutil.WorkLeft{}, fmt.Errorf("another operator canceled the drain of node %d", node)
		}
		leaders := max(n.Leaders-n.SoleLeaders, 0)
		text := humanize.Count(int64(leaders), "leader") + " left"
		unable := nodeIDs(s, func(other adminapi.Node) bool {
			return other.ID != node && (other.State != adminapi.NodeActive || !other.Up)
		})
		if len(unable) > 0 {
			text += " (none can go to " + humanize.Nodes(unable) + ": drained, decommissioning or down)"
		}
		return cmdutil.WorkLeft{Steps: leaders, Text: text}, nil
	}
}

func untilRemoved(node int32) cmdutil.Goal {
	return func(s adminapi.Status) (cmdutil.WorkLeft, error) {
		switch n, _ := findNode(s, node); {
		case n.State == adminapi.NodeRemoved:
			return cmdutil.WorkLeft{}, nil
		case n.State != adminapi.NodeDecommissioning:
			return cmdutil.WorkLeft{}, fmt.Errorf("another operator canceled the decommission of node %d", node)
		case n.WaitsFor != "":
			return cmdutil.WorkLeft{Steps: n.Replicas + 1, Bytes: s.BytesLeft, Text: "waiting for " + n.WaitsFor}, nil
		case n.Replicas == 0:
			return cmdutil.WorkLeft{Steps: 1, Text: "leaving the metadata quorum"}, nil
		default:
			return cmdutil.WorkLeft{Steps: n.Replicas + 1, Bytes: s.BytesLeft, Text: humanize.Count(int64(n.Replicas), "replica") + " left"}, nil
		}
	}
}
