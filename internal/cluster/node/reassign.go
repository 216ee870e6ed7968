package node

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/planner"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// movesPerCommand keeps a Reassign below the size limit of a call. It is the most that one topic
// can need.
const movesPerCommand = metadata.PartitionsPerTopicMax

// Reassign starts moves and returns when this node's View shows them. Each 10,000 start together or
// not at all. Errors are the rejections of metadata.Reassign; metadata.ErrInvalidAssignment if a
// node would exceed its partition limit; and ctx's, after which the moves may start anyway.
func (n *Node) Reassign(ctx context.Context, moves []metadata.Move) error {
	if err := cmp.Or(n.requireVersion2(ctx), n.checkRoomFor(moves)); err != nil {
		return err
	}
	for some := range slices.Chunk(moves, movesPerCommand) {
		if err := n.client.Execute(ctx, &metadata.Reassign{Moves: some}); err != nil {
			return err
		}
	}
	return nil
}

// SetNodeState changes a node's state, whichever it has. Errors are the rejections of
// metadata.SetNodeState, and ctx's, after which the state may change anyway.
func (n *Node) SetNodeState(ctx context.Context, node int32, state metadata.NodeState) error {
	return n.ChangeNodeState(ctx, node, "", state)
}

// ChangeNodeState is SetNodeState with the expected state, metadata.SetNodeState.From.
func (n *Node) ChangeNodeState(ctx context.Context, node int32, from, to metadata.NodeState) error {
	if err := n.requireVersion2(ctx); err != nil {
		return err
	}
	return n.client.Execute(ctx, &metadata.SetNodeState{Node: node, From: from, State: to})
}

// Rebalance returns the moves that even out the nodes, and starts them unless DryRun is set. Errors
// are those of Reassign.
func (n *Node) Rebalance(ctx context.Context, arguments adminapi.RebalanceArguments) ([]metadata.Move, error) {
	if err := n.requireVersion2(ctx); err != nil {
		return nil, err
	}
	cluster := n.plannerCluster()
	cluster.Bytes, cluster.IncludePinned = n.replicaSizes(ctx, cluster), arguments.IncludePinned
	moves := planner.Balance(cluster)
	if arguments.DryRun {
		return moves, nil
	}
	return moves, n.Reassign(ctx, moves)
}

// PlanReplicationFactor returns the moves that give a topic's partitions factor replicas, for
// Reassign. Errors are metadata.ErrNotFinalized and those of planner.ChangeFactor.
func (n *Node) PlanReplicationFactor(topic *metadata.Topic, factor int) ([]metadata.Move, error) {
	cluster := n.plannerCluster()
	if cluster.View.Version() < metadata.Version2 {
		return nil, metadata.ErrNotFinalized
	}
	return planner.ChangeFactor(cluster, topic, factor)
}

// requireVersion2 confirms the metadata and checks its version.
func (n *Node) requireVersion2(ctx context.Context) error {
	if err := n.client.ConfirmRetrying(ctx); err != nil {
		return err
	}
	if n.Topics().Version() < metadata.Version2 {
		return metadata.ErrNotFinalized
	}
	return nil
}

// checkRoomFor fails if the wanted replicas would take a node above its partition limit.
func (n *Node) checkRoomFor(moves []metadata.Move) error {
	view, added := n.Topics(), metadata.Loads{}
	for _, m := range moves {
		if p, ok := view.Placement(m.PartitionID); ok && m.PartitionID != metadata.MetadataGroup && m.Nodes != nil {
			added.Add(m.Nodes, 1)
			added.Add(metadata.NodesOf(p.Wanted), -1)
		}
	}
	if node, err := n.checkPartitionLimits(view.Loads(), added); err != nil {
		return fmt.Errorf("%w: node %d would exceed its limit of %d partitions", metadata.ErrInvalidAssignment, node, n.partitionsMax(node))
	}
	return nil
}

// plannerCluster returns the cluster as this node sees it, without sizes and dead nodes.
func (n *Node) plannerCluster() planner.Cluster {
	c := planner.Cluster{View: n.Topics(), Nodes: map[int32]planner.Node{}, Faulty: n.leaders.Faulty()}
	for _, b := range c.View.Brokers() {
		c.Nodes[b.ID] = planner.Node{Up: n.reachable(b.ID), PartitionsMax: n.partitionsMax(b.ID)}
	}
	return c
}

// reachable reports whether this node or one of its peers is connected to a node.
func (n *Node) reachable(node int32) bool {
	if n.Up(node) || !n.cluster.multiNode() {
		return n.Up(node)
	}
	_, relayed := n.relayFor(transport.NodeID(node))
	return relayed
}

// replicaSizes returns the size of each Raft group's largest replica on the nodes that respond.
func (n *Node) replicaSizes(ctx context.Context, c planner.Cluster) map[uint64]int64 {
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout)
	defer cancel()
	brokers := c.View.Brokers()
	responses := make([][]byte, len(brokers))
	var calls sync.WaitGroup
	for i, b := range brokers {
		if b.ID == n.NodeID() {
			responses[i] = n.serveReplicaSizes()
		} else if n.Up(b.ID) {
			// Without a node's sizes the plan is only less even.
			calls.Go(func() {
				responses[i], _ = n.cluster.transport.Call(ctx, transport.NodeID(b.ID), peercall.ReplicaSizes, nil)
			})
		}
	}
	calls.Wait()
	sizes := map[uint64]int64{}
	for _, rows := range responses {
		for ; len(rows) >= 16; rows = rows[16:] {
			group := binary.BigEndian.Uint64(rows)
			sizes[group] = max(sizes[group], int64(binary.BigEndian.Uint64(rows[8:])))
		}
	}
	return sizes
}

func (n *Node) serveReplicaSizes() (rows []byte) {
	for _, t := range n.Topics().All() {
		for i, p := range t.Partitions {
			if r, ok := n.Partition(t.ID, int32(i)); ok {
				rows = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(rows, p.Group), uint64(r.Size()))
			}
		}
	}
	return rows
}
