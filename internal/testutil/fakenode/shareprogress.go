package fakenode

import (
	"context"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// ShareProgress implements request.Node with the field Shares. A partition that it lacks has no leader.
func (n *Node) ShareProgress(_ context.Context, _ string, partitions []metadata.PartitionID) []share.LeaderProgress {
	n.Mu.Lock()
	defer n.Mu.Unlock()

	results := make([]share.LeaderProgress, len(partitions))
	for i, p := range partitions {
		var led bool
		if results[i], led = n.Shares[Key{Topic: p.Topic, Index: p.Partition}]; !led {
			results[i].Err = share.ErrNotLeader
		}
	}
	return results
}

// ShareDefaults implements request.Node as if all groups were new.
func (n *Node) ShareDefaults(_ context.Context, groups []string) map[string]settings.ShareDefaults {
	found := make(map[string]settings.ShareDefaults)
	for _, group := range groups {
		found[group] = n.Topics().NewShareDefaults()
	}
	return found
}

// ExportShares implements request.Node like ShareProgress.
func (n *Node) ExportShares(ctx context.Context, group string, partitions []metadata.PartitionID, reserve func(int) error) []share.LeaderProgress {
	results := n.ShareProgress(ctx, group, partitions)
	for i, r := range results {
		if err := reserve(len(r.Deliveries)); err != nil {
			results[i] = share.LeaderProgress{Err: err}
		}
	}
	return results
}
