package cmdutil

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// AnyPartition selects no specific partition: a producer uses the partitioner, and other commands
// use all partitions.
const AnyPartition = -1

// LookupTopic returns a topic's metadata without auto-creating the topic.
func (c *Connection) LookupTopic(ctx context.Context, topic string) (kadm.TopicDetail, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	details, err := adminclient.Hedged(ctx, func(ctx context.Context) (kadm.TopicDetails, error) { return c.Admin.ListTopics(ctx, topic) })
	if errors.Is(err, context.Canceled) {
		err = ErrInterrupted
	}
	if err != nil {
		return kadm.TopicDetail{}, fmt.Errorf("get metadata of topic %s: %w", topic, adminclient.AboutTopic(err, kmsg.ACLOperationDescribe, topic))
	}
	detail, ok := details[topic]
	switch {
	case !ok || errors.Is(detail.Err, kerr.UnknownTopicOrPartition):
		return detail, &MissingTopicError{name: topic}
	case errors.Is(detail.Err, kerr.LeaderNotAvailable):
		return detail, adminclient.ErrNoLeader
	case detail.Err != nil:
		return detail, fmt.Errorf("get metadata of topic %s: %w", topic, detail.Err)
	}
	return detail, nil
}

// TopicConfigs returns all effective settings of a topic, by name.
func (c *Connection) TopicConfigs(ctx context.Context, topic string) (map[string]*kadm.Config, error) {
	return WithRetry(ctx, func(ctx context.Context) (map[string]*kadm.Config, error) {
		var described kadm.ResourceConfig
		all, err := c.Admin.DescribeTopicConfigs(ctx, topic)
		if err == nil {
			described, err = all.On(topic, nil)
		}
		if errors.Is(err, context.Canceled) {
			return nil, ErrInterrupted
		}
		if err = cmp.Or(err, described.Err); err != nil {
			return nil, fmt.Errorf("read the settings of topic %s: %w", topic, adminclient.AboutTopic(err, kmsg.ACLOperationDescribeConfigs, topic))
		}
		configs := make(map[string]*kadm.Config)
		for _, config := range described.Configs {
			configs[config.Key] = &config
		}
		return configs, nil
	})
}

// SelectPartitions returns partition if the topic has it, or all partitions in order for
// AnyPartition.
func SelectPartitions(topic kadm.TopicDetail, partition int32) ([]int32, error) {
	if partition == AnyPartition {
		return slices.Sorted(maps.Keys(topic.Partitions)), nil
	}
	if _, ok := topic.Partitions[partition]; ok {
		return []int32{partition}, nil
	}
	if len(topic.Partitions) == 1 {
		return nil, fmt.Errorf("topic %s has no partition %d: its only partition is 0", topic.Topic, partition)
	}
	return nil, fmt.Errorf("topic %s has no partition %d: its partitions are 0 to %d", topic.Topic, partition, len(topic.Partitions)-1)
}

// ExistingTopics returns the topics that were found, in the order of names, and adds the others to
// missing.
func ExistingTopics(names []string, found adminclient.Results[string, kadm.TopicDetail], missing *adminclient.Failures) []kadm.TopicDetail {
	var details []kadm.TopicDetail
	for _, name := range names {
		switch topic := found[name]; {
		case topic.Err == nil:
			details = append(details, topic.Value)
		case errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			missing.AddError(&MissingTopicError{name: name})
		default:
			missing.Add(topic.Err, "get metadata of topic %s", name)
		}
	}
	return details
}

// MissingTopicError means that a topic does not exist. Flags are those with which to create it.
type MissingTopicError struct{ name, Flags string }

func (e *MissingTopicError) Error() string {
	return fmt.Sprintf("topic %s does not exist: create it with `oncemq topic create %[1]s%s`, or see `oncemq topic list`", e.name, e.Flags)
}
