package node

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// announceCorruptSurvivors surveys each survivor of a recovery that needs accept-loss. Its node then
// has applied the recovery, and can be stopped at once.
func (n *Node) announceCorruptSurvivors(ctx context.Context, r *recovery) error {
	for _, p := range r.partitions {
		if p.outcome != adminapi.RecoveryCorrupt {
			continue
		}
		if _, err := n.survey(ctx, p.Node, survey.Request{Applied: n.metadata.Applied(), Partitions: []metadata.PartitionID{p.PartitionID}}); err != nil {
			return fmt.Errorf("%w: node %d has not confirmed the recovery; run the command again", metadata.ErrConflict, p.Node)
		}
	}
	return nil
}
