package fakenode

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Status implements request.Node with the field ClusterStatus.
func (n *Node) Status(context.Context, adminapi.StatusArguments) (adminapi.Status, error) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.ClusterStatus, nil
}

// Repairs implements request.Node. The fake has no files to repair.
func (n *Node) Repairs() adminapi.Repairs { return adminapi.Repairs{} }

// Finalize implements request.Node.
func (n *Node) Finalize(ctx context.Context, without []int32) error {
	return n.FinalizeTo(ctx, metadata.VersionMax, without)
}

// FinalizeTo implements request.Node.
func (n *Node) FinalizeTo(_ context.Context, version metadata.Version, _ []int32) error {
	return n.change(&metadata.Finalize{Version: version})
}

// ChangeNodeState implements request.Node.
func (n *Node) ChangeNodeState(_ context.Context, node int32, from, to metadata.NodeState) error {
	return n.change(&metadata.SetNodeState{Node: node, From: from, State: to})
}

// Reassign implements request.Node. A move ends only when a test applies a metadata.ReportMembers.
func (n *Node) Reassign(_ context.Context, moves []metadata.Move) error {
	if n.BeforeReassign != nil {
		n.BeforeReassign()
	}
	return n.change(&metadata.Reassign{Moves: moves})
}

// Rebalance implements request.Node. It returns BalancingMoves once, and does not start them.
func (n *Node) Rebalance(context.Context, adminapi.RebalanceArguments) ([]metadata.Move, int, error) {
	n.Mu.Lock()
	defer n.Mu.Unlock()

	moves := n.BalancingMoves
	n.BalancingMoves = nil
	return moves, 0, nil
}

// CancelMoves implements request.Node. The fake cancels moves only through Reassign.
func (n *Node) CancelMoves(context.Context, adminapi.CancelArguments) (adminapi.Cancellation, error) {
	return adminapi.Cancellation{}, nil
}

// PlanReplicationFactor implements request.Node. It moves each partition that has another factor to
// the first brokers.
func (n *Node) PlanReplicationFactor(_ context.Context, topic *metadata.Topic, factor int) (moves []metadata.Move, _ error) {
	brokers := n.Brokers()
	if factor < 1 || factor > len(brokers) {
		return nil, metadata.ErrInvalidReplication
	}
	var nodes []int32
	for _, b := range brokers[:factor] {
		nodes = append(nodes, b.ID)
	}
	for i, p := range topic.Partitions {
		if p.ReplicationFactor() != factor {
			id := metadata.PartitionID{Topic: topic.ID, Partition: int32(i)}
			moves = append(moves, metadata.Move{PartitionID: id, Revision: p.Placement().Revision, Nodes: nodes})
		}
	}
	return moves, nil
}

// PlanRecovery implements request.Node. The fake has no Raft logs, so it rejects every recovery.
func (n *Node) PlanRecovery(context.Context, adminapi.RecoverArguments) (adminapi.Recovery, error) {
	return adminapi.Recovery{}, metadata.ErrCannotRecover
}

// Recover implements request.Node, like PlanRecovery.
func (n *Node) Recover(ctx context.Context, arguments adminapi.RecoverArguments) (adminapi.Recovery, error) {
	return n.PlanRecovery(ctx, arguments)
}
