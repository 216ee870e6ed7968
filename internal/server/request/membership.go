package request

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Membership describes and changes the cluster's nodes and the placement of replicas. A change
// returns once it is committed, and the replicas move afterward. It fails with an error of package
// metadata, such as ErrNotFinalized, or with a context error, after which it may still take effect.
type Membership interface {
	// Status waits at most about a second. It fails only with metadata.ErrUnknownTopic.
	Status(ctx context.Context, arguments adminapi.StatusArguments) (adminapi.Status, error)
	// Repairs does not block.
	Repairs() adminapi.Repairs
	// Finalize raises the cluster version to metadata.VersionMax, if all nodes but those in without
	// support it. FinalizeTo does so for any version.
	Finalize(ctx context.Context, without []int32) error
	FinalizeTo(ctx context.Context, version metadata.Version, without []int32) error
	// ChangeNodeState drains or decommissions a node, or makes it active again. If from is set, a node
	// in a third state is a metadata.ErrConflict.
	ChangeNodeState(ctx context.Context, node int32, from, to metadata.NodeState) error
	// Reassign starts each 10,000 of the moves together or not at all.
	Reassign(ctx context.Context, moves []metadata.Move) error
	// Rebalance returns the moves that even out the replicas, and starts them unless DryRun is set.
	// withoutSpace is how many more partitions would move if the disks had room.
	Rebalance(ctx context.Context, arguments adminapi.RebalanceArguments) (moves []metadata.Move, withoutSpace int, _ error)
	// CancelMoves returns moving partitions to their previous nodes, unless DryRun is set.
	CancelMoves(ctx context.Context, arguments adminapi.CancelArguments) (adminapi.Cancellation, error)
	// PlanReplicationFactor returns the moves that give each partition of a topic factor replicas.
	PlanReplicationFactor(ctx context.Context, topic *metadata.Topic, factor int) ([]metadata.Move, error)
	// PlanRecovery returns what Recover would do.
	PlanRecovery(ctx context.Context, arguments adminapi.RecoverArguments) (adminapi.Recovery, error)
	// Recover gives up the disks of lost nodes, and the records that only they had.
	Recover(ctx context.Context, arguments adminapi.RecoverArguments) (adminapi.Recovery, error)
}
