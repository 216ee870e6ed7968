package kafkatest

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CheckLeadersKnown returns an error while a node has not heard of all leaders of a topic, as can
// happen just after the topic was created.
//
// A test must wait for this before it starts a share consumer of franz-go. Told that a partition
// has no leader, that client fetches it from its first seed broker. If that is the leader, the
// client gets records, but drops their acknowledgments once its metadata names the leader.
func CheckLeadersKnown(ctx context.Context, client *kgo.Client, topic string) error {
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	cluster, err := req.RequestWith(ctx, client)
	if err != nil {
		return err
	}

	for _, node := range cluster.Brokers {
		resp, err := req.RequestWith(ctx, client.Broker(int(node.NodeID)))
		if err != nil {
			return err
		}

		leaderless := func(p kmsg.MetadataResponseTopicPartition) bool { return p.ErrorCode != 0 }
		if described := resp.Topics[0]; described.ErrorCode != 0 || slices.ContainsFunc(described.Partitions, leaderless) {
			return fmt.Errorf("node %d does not know all leaders of topic %s", node.NodeID, topic)
		}
	}
	return nil
}
