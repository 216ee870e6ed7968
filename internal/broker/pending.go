package broker

import (
	"context"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// pending rejects the operations that node.Node does not have yet. It is embedded one level deeper
// than the node, so a method of the node takes precedence.
type pending struct{ unavailable }

type unavailable struct{}

var errUnavailable = clienterr.New("operation is not available in this build")

func (unavailable) Finalize(context.Context, []int32) error { return errUnavailable }
func (unavailable) SetNodeState(context.Context, int32, metadata.NodeState) error {
	return errUnavailable
}
func (unavailable) Reassign(context.Context, []metadata.Move) error { return errUnavailable }
func (unavailable) Rebalance(context.Context, bool) ([]metadata.Move, error) {
	return nil, errUnavailable
}
func (unavailable) PlanReplicationFactor(*metadata.Topic, int) ([]metadata.Move, error) {
	return nil, errUnavailable
}
