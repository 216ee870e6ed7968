package fakenode

import (
	"context"
	"slices"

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

// ShareHolds implements request.Node with the field Holds, and ignores the bounds of the query.
func (n *Node) ShareHolds(_ context.Context, p metadata.PartitionID, q share.HoldsQuery) (share.HoldsPage, error) {
	n.Mu.Lock()
	defer n.Mu.Unlock()

	page, led := n.Holds[Key{Topic: p.Topic, Index: p.Partition}]
	if !led {
		return page, share.ErrNotLeader
	}
	if !q.RecordKeys {
		page.RecordKeys = nil
	}
	return page, nil
}

// ResolveHolds implements request.Node like ShareHolds, and leaves the keys held.
func (n *Node) ResolveHolds(ctx context.Context, p metadata.PartitionID, r share.Resolution) ([]share.Resolved, error) {
	page, err := n.ShareHolds(ctx, p, share.HoldsQuery{})
	if err != nil {
		return nil, err
	}

	results := make([]share.Resolved, len(r.Heads))
	for i, head := range r.Heads {
		if r.ID == page.ID && slices.ContainsFunc(page.Keys, func(h share.Hold) bool { return h.Head == head }) {
			results[i] = share.Applied
		}
	}
	return results, nil
}
