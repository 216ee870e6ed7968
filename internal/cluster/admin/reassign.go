package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moveplan"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// movesPerCommand keeps a Reassign below the size limit of a call. It is the most that one topic
// can need.
const movesPerCommand = metadata.PartitionsPerTopicMax

// Reassign starts moves and returns when this node's View shows them. Each 10,000 start together or
// not at all. Errors are the rejections of metadata.Reassign; metadata.ErrInvalidAssignment if a
// node would exceed its partition limit; and ctx's, after which the moves may start anyway.
func (a *Admin) Reassign(ctx context.Context, moves []metadata.Move) error {
	if err := cmp.Or(a.client.ConfirmRetrying(ctx), a.checkRoomFor(moves)); err != nil {
		return err
	}
	for some := range slices.Chunk(moves, movesPerCommand) {
		if err := a.client.Execute(ctx, &metadata.Reassign{Moves: some}); err != nil {
			return err
		}
	}
	return nil
}

// ChangeNodeState changes a node's state. from is metadata.SetNodeState.From, and may be empty.
// Errors are the rejections of that command, and ctx's, after which the state may change anyway.
func (a *Admin) ChangeNodeState(ctx context.Context, node int32, from, to metadata.NodeState) error {
	if err := a.client.ConfirmRetrying(ctx); err != nil {
		return err
	}
	return a.client.Execute(ctx, &metadata.SetNodeState{Node: node, From: from, State: to})
}

// Rebalance returns the moves that even out the nodes, and starts them unless DryRun is set.
// withoutSpace is how many more partitions would move if the disks had room. Errors are those of
// Reassign.
func (a *Admin) Rebalance(ctx context.Context, arguments adminapi.RebalanceArguments) (moves []metadata.Move, withoutSpace int, _ error) {
	if err := a.client.ConfirmRetrying(ctx); err != nil {
		return nil, 0, err
	}

	cluster := a.clusterForPlans()
	cluster.IncludePinned = arguments.IncludePinned
	a.measure(ctx, &cluster)
	moves = moveplan.Balance(cluster, metadata.ByOperator)
	withoutSpace = moveplan.CountWithoutSpace(cluster, moves)

	if arguments.DryRun {
		return moves, withoutSpace, nil
	}
	return moves, withoutSpace, a.Reassign(ctx, moves)
}

// PlanReplicationFactor returns the moves that give a topic's partitions factor replicas, for
// Reassign. Errors are those of moveplan.ChangeFactor.
func (a *Admin) PlanReplicationFactor(ctx context.Context, topic *metadata.Topic, factor int) ([]metadata.Move, error) {
	cluster := a.clusterForPlans()
	a.measure(ctx, &cluster)
	return moveplan.ChangeFactor(cluster, topic, factor)
}

// checkRoomFor fails if the wanted replicas would take a node above its partition limit.
func (a *Admin) checkRoomFor(moves []metadata.Move) error {
	view, added := a.node.Topics(), metadata.Loads{}
	for _, m := range moves {
		if p, ok := view.Placement(m.PartitionID); ok && m.PartitionID != metadata.MetadataGroup && m.Nodes != nil {
			added.Add(m.Nodes, 1)
			added.Add(metadata.NodesOf(p.Wanted), -1)
		}
	}
	if node, err := a.node.CheckPartitionLimits(view.Loads(), added); err != nil {
		return fmt.Errorf("%w: node %d would exceed its limit of %d partitions", metadata.ErrInvalidAssignment, node, a.node.PartitionsMax(node))
	}
	return nil
}

// clusterForPlans returns the cluster as this node sees it, without sizes and dead nodes.
func (a *Admin) clusterForPlans() moveplan.Cluster {
	c := moveplan.Cluster{View: a.node.Topics(), Nodes: map[int32]moveplan.Node{}, Faulty: a.node.Leaders().Faulty()}
	for _, b := range c.View.Brokers() {
		c.Nodes[b.ID] = moveplan.Node{Up: a.node.Reachable(b.ID), PartitionsMax: a.node.PartitionsMax(b.ID)}
	}
	return c
}
