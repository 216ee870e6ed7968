package adminclient

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// OffsetsTopic stores the consumer groups. A partition's leader coordinates the groups in it.
const OffsetsTopic = "__consumer_offsets"

// LookupTopics returns the metadata of topics without auto-creating them.
func (c *Client) LookupTopics(ctx context.Context, names []string) Results[string, kadm.TopicDetail] {
	return AskAboutTopics(ctx, c.topicPages(), kmsg.ACLOperationDescribe, names, func(ctx context.Context, page []string) (Results[string, kadm.TopicDetail], error) {
		details, err := Hedged(ctx, func(ctx context.Context) (kadm.TopicDetails, error) { return c.Admin.ListTopics(ctx, page...) })
		got := make(Results[string, kadm.TopicDetail])
		for name, detail := range details {
			got[name] = Result[kadm.TopicDetail]{detail, detail.Err}
		}
		return got, err
	})
}

// AllTopics returns the metadata of all topics, including internal ones.
func (c *Client) AllTopics(ctx context.Context) (kadm.TopicDetails, error) {
	return Read(ctx, c, func(ctx context.Context) (kadm.TopicDetails, error) { return c.Admin.ListTopicsWithInternal(ctx) })
}

// InSync returns the ISR members that are up. It returns nil without a leader, because only the
// leader knows the ISR.
func InSync(p kadm.PartitionDetail) []int32 {
	if p.Leader < 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.ISR), func(node int32) bool { return slices.Contains(p.OfflineReplicas, node) })
}

// NonDefaultConfigs returns the settings that are set on each topic or on the brokers, with the notes
// of settings.NoteDefaults.
func (c *Client) NonDefaultConfigs(ctx context.Context, topics []string) Results[string, map[string]string] {
	return TopicConfigs(ctx, c, topics, func(topic kadm.ResourceConfig) (map[string]string, error) {
		if topic.Err != nil {
			return nil, BrokerError(topic.Err, topic.ErrMessage)
		}
		return NonDefault(topic.Configs), nil
	})
}

// TopicConfigs describes all settings of topics, and returns what read keeps of each. read also gets
// the topics that have an error.
func TopicConfigs[V any](ctx context.Context, c *Client, topics []string, read func(kadm.ResourceConfig) (V, error)) Results[string, V] {
	return AskAboutTopics(ctx, c.topicPages(), kmsg.ACLOperationDescribeConfigs, topics, func(ctx context.Context, page []string) (Results[string, V], error) {
		described, err := Hedged(ctx, func(ctx context.Context) (kadm.ResourceConfigs, error) {
			return c.Admin.DescribeTopicConfigs(ctx, page...)
		})
		got := make(Results[string, V], len(page))
		for _, topic := range described {
			value, err := read(topic)
			got[topic.Name] = Result[V]{value, err}
		}
		return got, err
	})
}

// NonDefault is NonDefaultConfigs for the described configs of one topic.
func NonDefault(configs []kadm.Config) map[string]string {
	set := make(map[string]string)
	defaults := make(map[string]string)
	for _, config := range configs {
		switch {
		case config.Source != kmsg.ConfigSourceDefaultConfig:
			set[config.Key] = config.MaybeValue()
		case config.Value != nil:
			defaults[config.Key] = *config.Value
		}

		// The default counts again once an override is removed.
		for _, synonym := range config.Synonyms {
			if synonym.Source == kmsg.ConfigSourceDefaultConfig && synonym.Key == config.Key && synonym.Value != nil {
				defaults[config.Key] = *synonym.Value
			}
		}
	}

	settings.NoteDefaults(set, defaults)
	return set
}

// HasEarlierDefaults reports whether a new topic gets the defaults from before cluster version 6. It
// needs no ACL.
func (c *Client) HasEarlierDefaults(ctx context.Context) (bool, error) {
	resp, err := Read(ctx, c, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{} // nil would ask for all
		wire.RequestClusterVersion(req)
		return req.RequestWith(ctx, c.Kafka)
	})
	if err != nil {
		return false, err
	}
	return wire.HasEarlierDefaults(resp), nil
}

// corruptReplicas returns the nodes with a corrupt replica, by topic and partition. They are nil if
// the broker does not report them.
func (c *Client) corruptReplicas(ctx context.Context, topics []string) Results[string, map[int32][]int32] {
	return partitionTags(ctx, c, topics, wire.RequestCorruptReplicas, wire.CorruptReplicas)
}

// partitionTags returns one of OnceMQ's tagged fields of Metadata, by topic and partition.
func partitionTags[T any](
	ctx context.Context, c *Client, topics []string, ask func(*kmsg.MetadataRequest), read func(*kmsg.MetadataResponseTopicPartition) T,
) Results[string, map[int32]T] {
	pages := c.topicPages()
	pages.Timeout = c.Timeouts.Leader
	return AskInPages(ctx, pages, topics, NameBytes, func(ctx context.Context, page []string) (Results[string, map[int32]T], error) {
		resp, err := Hedged(ctx, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
			req := kmsg.NewPtrMetadataRequest()
			for _, name := range page {
				req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
			}
			ask(req)
			return req.RequestWith(ctx, c.Kafka)
		})
		if err != nil {
			return nil, err
		}
		got := make(Results[string, map[int32]T], len(page))
		for _, topic := range resp.Topics {
			values := make(map[int32]T, len(topic.Partitions))
			for i := range topic.Partitions {
				values[topic.Partitions[i].Partition] = read(&topic.Partitions[i])
			}
			if topic.Topic != nil {
				got[*topic.Topic] = Result[map[int32]T]{Value: values}
			}
		}
		return got, nil
	})
}

// movesTimeout limits the request for reassignments. A broker cannot list them without a majority,
// and the commands that ask must still be quick then.
const movesTimeout = time.Second

// Move is how the number of a partition's replicas is changing. The zero value means that it is not.
type Move struct {
	// The numbers before and after a reassignment. Metadata lists both sets meanwhile.
	before, after int
	// growsTo is the replication factor of a partition that lacks replicas, as after a restore.
	growsTo int
	// withCluster is wire.Growth.WithCluster.
	withCluster bool
}

// Moves are the partitions that are being reassigned or have yet to grow.
type Moves map[TopicPartition]Move

// MovesOf returns the moves of these topics, and possibly of others. After an error the result is
// still usable, but a partition that lacks replicas may look healthy.
func (c *Client) MovesOf(ctx context.Context, topics ...kadm.TopicDetail) (moves Moves, err error) {
	moves = Moves{}
	maps.Copy(moves, c.reassignments(ctx, topics))

	names := make([]string, len(topics))
	for i, topic := range topics {
		names[i] = topic.Topic
	}

	for name, growth := range partitionTags(ctx, c, names, wire.RequestGrowth, wire.GrowthOf) {
		err = cmp.Or(err, growth.Err)
		for partition, g := range growth.Value {
			if at := (TopicPartition{name, partition}); g != (wire.Growth{}) {
				move := moves[at]
				move.growsTo = g.To
				move.withCluster = g.WithCluster
				moves[at] = move
			}
		}
	}
	return moves, err
}

// reassignments returns the cluster's reassignments, or none if the broker cannot list them. It asks
// only if a replica of these topics is outside the ISR, as one is while it is added or removed.
func (c *Client) reassignments(ctx context.Context, topics []kadm.TopicDetail) Moves {
	if !slices.ContainsFunc(topics, hasReplicaOutsideISR) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, movesTimeout)
	defer cancel()
	resp, err := Hedged(ctx, func(ctx context.Context) (*kmsg.ListPartitionReassignmentsResponse, error) {
		req := kmsg.NewPtrListPartitionReassignmentsRequest()
		req.TimeoutMillis = int32(movesTimeout.Milliseconds())
		return req.RequestWith(ctx, c.Kafka)
	})
	if err != nil {
		return nil
	}
	all := Moves{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			all[TopicPartition{t.Topic, p.Partition}] = Move{
				before: len(p.Replicas) - len(p.AddingReplicas),
				after:  len(p.Replicas) - len(p.RemovingReplicas),
			}
		}
	}
	return all
}

func hasReplicaOutsideISR(topic kadm.TopicDetail) bool {
	for _, p := range topic.Partitions {
		if len(InSync(p)) < len(p.Replicas) {
			return true
		}
	}
	return false
}

// ReplicationFactor returns the number of replicas that a topic's first partition is to have.
func (m Moves) ReplicationFactor(topic kadm.TopicDetail) int {
	if moving := m[TopicPartition{topic.Topic, 0}]; moving.inProgress() {
		return max(moving.after, moving.growsTo)
	}
	return len(topic.Partitions[0].Replicas)
}

// GrowsWithCluster reports whether a topic has the default replication factor of a small cluster. A
// topic that is to be like it must ask for the default, because an explicit factor would stay.
func (m Moves) GrowsWithCluster(topic kadm.TopicDetail) bool {
	return m[TopicPartition{topic.Topic, 0}].withCluster
}

func (m Move) inProgress() bool { return m.before > 0 || m.after > 0 || m.growsTo > 0 }

// UnderReplicated reports whether p has too few replicas in sync, or no leader. As in Kafka, a move
// alone does not count.
func (m Move) UnderReplicated(p kadm.PartitionDetail) bool {
	if !m.inProgress() {
		return len(InSync(p)) < len(p.Replicas)
	}
	return len(InSync(p)) < max(min(m.before, m.after), m.growsTo)
}

// GrowsTo returns the replication factor that the partition has yet to reach, or else 0.
func (m Move) GrowsTo() int { return m.growsTo }
