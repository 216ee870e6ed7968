package adminclient

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// replicaID identifies the replica of a partition on a node.
type replicaID struct {
	TopicPartition
	node int32
}

// sumKeyCounts raises the leaders' duplicates and conflicts in keys to the sums of all replicas. A
// node counts only while it leads, so the leader's counts alone would fall at a leader change. It
// returns a warning for each node whose counts are missing.
//
// The leader is asked again, because it may have changed, and no node must be counted twice.
func (l *Leaders) sumKeyCounts(ctx context.Context, keys map[TopicPartition]*KeyStats) (warnings []string) {
	byNode, uncounted := make(map[int32][]replicaID), make(map[int32]bool)
	for at := range keys {
		detail := l.Topics[at.Topic].Partitions[at.Partition]
		for _, node := range detail.Replicas {
			switch {
			case len(detail.Replicas) == 1:
			case slices.Contains(detail.OfflineReplicas, node), l.silent[node] != nil:
				uncounted[node] = true
			default:
				byNode[node] = append(byNode[node], replicaID{at, node})
			}
		}
	}
	counts := AskNodes(byNode, func(_ int32, replicas []replicaID) Results[replicaID, *wire.KeyStats] {
		return AskInPages(ctx, l.c.partitionPages(), replicas, func(r replicaID) int { return len(r.Topic) }, l.c.keyCounts)
	})
	duplicates, conflicts := make(map[TopicPartition]int64), make(map[TopicPartition]int64)
	for replica, r := range counts {
		if r.Value == nil {
			uncounted[replica.node] = true
			continue
		}
		duplicates[replica.TopicPartition] += r.Value.Duplicates
		conflicts[replica.TopicPartition] += r.Value.Conflicts
	}
	for at, k := range keys {
		k.Duplicates, k.Conflicts = max(k.Duplicates, duplicates[at]), max(k.Conflicts, conflicts[at])
	}
	for _, node := range slices.Sorted(maps.Keys(uncounted)) {
		warnings = append(warnings, fmt.Sprintf("duplicates and conflicts lack the counts of node %d", node))
	}
	return warnings
}

// keyCounts asks one node for the counts of its replicas. A value is nil if the node reports none.
func (c *Client) keyCounts(ctx context.Context, replicas []replicaID) (Results[replicaID, *wire.KeyStats], error) {
	node, partitions := replicas[0].node, make([]TopicPartition, len(replicas))
	for i, r := range replicas {
		partitions[i] = r.TopicPartition
	}
	req := offsetsRequest(partitions, LogEnd)
	wire.RequestKeyStats(req)
	resp, err := req.RequestWith(ctx, c.Kafka.Broker(int(node)))
	if err != nil {
		return nil, err
	}
	got := make(Results[replicaID, *wire.KeyStats], len(replicas))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			got[replicaID{TopicPartition{t.Topic, p.Partition}, node}] = Result[*wire.KeyStats]{Value: wire.KeyCountsOf(&p)}
		}
	}
	return got, nil
}
