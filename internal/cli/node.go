package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// ListNodesOptions configures ListNodes.
type ListNodesOptions struct {
	Brokers Brokers
	All     bool // include removed nodes
	JSON    bool
}

// listedNode is one line of the output of ListNodes.
type listedNode struct {
	adminapi.Node
	MetadataRole string `json:"metadata_role"`
}

// ListNodes prints the nodes of a cluster.
func ListNodes(ctx context.Context, env Env, o ListNodesOptions) error {
	return administerCluster(ctx, env, o.Brokers, func(ctx context.Context, env Env, a *clusterAdmin) error {
		s, err := a.status(ctx, adminapi.StatusArguments{}, false)
		if err != nil {
			return fmt.Errorf("list nodes: %w", err)
		}
		warnIfOutdated(env, s)
		if o.JSON {
			return PrintJSON(env.Out, listedNodes(s, o.All)...)
		}
		return nodeTable(s, o.All).print(env.Out)
	})
}

func listedNodes(s adminapi.Status, all bool) (nodes []listedNode) {
	for _, n := range s.Nodes {
		if all || n.State != adminapi.NodeRemoved {
			nodes = append(nodes, listedNode{n, metadataRole(s.Quorum, n.ID)})
		}
	}
	return nodes
}

func metadataRole(q adminapi.Quorum, node int32) string {
	switch i := slices.IndexFunc(q.Members, func(m adminapi.QuorumMember) bool { return m.Node == node }); {
	case q.Leader != nil && *q.Leader == node:
		return "leader"
	case i < 0:
		return "none"
	case q.Members[i].Voter:
		return "voter"
	}
	return "observer"
}

func nodeTable(s adminapi.Status, all bool) *table {
	t := newTable("NODE", "ADDRESS", "PEER ADDRESS", "RACK", "STATUS", "STATE", "METADATA", "REPLICAS", "LEADERS", "FREE")
	for _, n := range listedNodes(s, all) {
		status, free := "down", "?"
		if n.Up {
			status = "up"
		}
		if n.FreeBytes != nil {
			free = FormatBytes(float64(*n.FreeBytes))
		}
		t.add(n.ID, cmp.Or(n.Address, "-"), cmp.Or(n.PeerAddress, "-"), cmp.Or(n.Rack, "-"), status, n.State, n.MetadataRole, n.Replicas, n.Leaders, free)
	}
	return t
}

// NodeIDs returns the node IDs for shell completion, or nil on any error.
func NodeIDs(ctx context.Context, brokers Brokers) (ids []string) {
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	_ = administerCluster(ctx, Env{Err: io.Discard}, brokers, func(ctx context.Context, _ Env, a *clusterAdmin) error {
		s, err := a.status(ctx, adminapi.StatusArguments{}, false)
		for _, id := range nodeIDs(s, anyNode) {
			ids = append(ids, fmt.Sprint(id))
		}
		return err
	})
	return ids
}

func unknownNodeError(s adminapi.Status, id int32) error {
	return fmt.Errorf("node %d does not exist: the cluster has %s (see `oncemq node list`)", id, nameNodes(nodeIDs(s, anyNode)))
}

// NodeStateOptions configures DrainNode and DecommissionNode.
type NodeStateOptions struct {
	Brokers Brokers
	Node    int32
	Cancel  bool // make the node active again
	Wait    bool // until the node's leaderships or replicas have moved
	Yes     bool // skip the confirmation prompt
	JSON    bool
}

// changedNode is the output of DrainNode and DecommissionNode.
type changedNode struct {
	Node    int32              `json:"node"`
	State   adminapi.NodeState `json:"state"`
	Changed bool               `json:"changed"`
}

// DrainNode moves a node's leaderships away, or cancels that. Repeating it is no error.
func DrainNode(ctx context.Context, env Env, o NodeStateOptions) error {
	return o.run(ctx, env, "drain", adminapi.NodeDrained, untilDrained(o.Node))
}

// DecommissionNode moves a node's replicas away and then removes the node, or cancels that.
// Repeating it is no error.
func DecommissionNode(ctx context.Context, env Env, o NodeStateOptions) error {
	return o.run(ctx, env, "decommission", adminapi.NodeDecommissioning, untilRemoved(o.Node))
}

// run takes the node to a state, or with Cancel out of it.
func (o NodeStateOptions) run(ctx context.Context, env Env, verb string, state adminapi.NodeState, done goal) error {
	if o.Cancel {
		verb = "cancel the " + verb + " of"
	}
	return administerCluster(ctx, env, o.Brokers, func(ctx context.Context, env Env, a *clusterAdmin) error {
		c, err := o.setState(ctx, env, a, state)
		if err != nil {
			return fmt.Errorf("%s node %d: %w", verb, o.Node, err)
		}
		if !o.JSON {
			err = escape.Linef(env.Out, "%v", c)
		}
		if err == nil && o.Wait && c.State == state {
			err = c.wait(ctx, env, a, done, o.JSON)
		}
		if o.JSON {
			return cmp.Or(err, PrintJSON(env.Out, c))
		}
		return err
	})
}

func (o NodeStateOptions) setState(ctx context.Context, env Env, a *clusterAdmin, state adminapi.NodeState) (changedNode, error) {
	s, err := a.currentStatus(ctx, adminapi.StatusArguments{})
	if err != nil {
		return changedNode{}, err
	}
	n, ok := findNode(s, o.Node)
	c, draining := changedNode{Node: o.Node, State: n.State}, state == adminapi.NodeDrained
	arguments := adminapi.NodeStateArguments{Node: o.Node, State: state}
	switch {
	case !ok:
		return c, unknownNodeError(s, o.Node)
	case n.State == adminapi.NodeRemoved && (draining || o.Cancel):
		return c, fmt.Errorf("the node is removed: to use its machine again, start it on an empty data directory with --join")
	case n.State == adminapi.NodeDecommissioning && draining:
		return c, fmt.Errorf("the node is being decommissioned: `oncemq node decommission %d --cancel` stops that", o.Node)
	case n.State == adminapi.NodeRemoved, (n.State == state) != o.Cancel:
		return c, nil
	case o.Cancel:
		arguments.From, arguments.State = state, adminapi.NodeActive
	case draining && n.SoleLeaders > 0:
		defer func() {
			if err == nil {
				env.reporter().printf("warning: node %d keeps leading %s without a replica on an active node", o.Node, formatPartitions(n.SoleLeaders))
			}
		}()
	case !draining && !o.Yes:
		if err := confirmDecommission(ctx, env, a, n); err != nil {
			return c, err
		}
	}
	_, err = change(ctx, a, adminapi.SetNodeState, arguments)
	return changedNode{o.Node, arguments.State, true}, err
}

// confirmDecommission asks only if the cluster would accept the decommission.
func confirmDecommission(ctx context.Context, env Env, a *clusterAdmin, n adminapi.Node) error {
	arguments := adminapi.NodeStateArguments{Node: n.ID, State: adminapi.NodeDecommissioning, DryRun: true}
	if _, err := adminclient.Call(ctx, a.nodes[0], adminapi.SetNodeState, arguments, requestTimeout); err != nil {
		return adminclient.Simplify(err)
	}
	consequences := fmt.Sprintf("this moves %s from node %d (%s) to other nodes and then removes the node for good: "+
		"its ID and its data directory cannot be used again", FormatCount(int64(n.Replicas), "replica"), n.ID, n.Address)
	return env.confirmAlways(ctx, consequences, fmt.Sprintf("Decommission node %d?", n.ID))
}

// wait waits for a goal and updates State.
func (c *changedNode) wait(ctx context.Context, env Env, a *clusterAdmin, done goal, quiet bool) error {
	s, err := a.wait(ctx, env, adminapi.StatusArguments{}, done)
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
