package shareload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	lockDurationConfig    = "share.record.lock.duration.ms"
	deadLetterTopicConfig = "errors.deadletterqueue.topic.name"
	// defaultDeadLetterPrefix is Kafka's default for errors.deadletterqueue.topic.name.prefix.
	defaultDeadLetterPrefix = "dlq."
)

// lockDurations are tried in turn, because a stall lasts as long as a lock. The second is the
// shortest that a cluster allows by default. If it allows neither, the group keeps its default.
var lockDurations = []string{"1000", "15000"}

// createTopics checks that the cluster offers share groups with dead letters, and creates both
// topics.
func (l *load) createTopics(ctx, stop context.Context) (err error) {
	if !l.HasFeature("share.version", 2) {
		return errors.New("the cluster does not offer share groups with dead letters: that needs share.version 2, which Kafka has since 4.4")
	}
	if l.topic, err = l.CreateTopic(ctx, stop, l.Topic, nil); err != nil {
		return err
	}

	letters := l.Topic
	letters.Name = l.deadLetterPrefix(stop) + l.Topic.Name
	letters.Partitions = 1
	l.letters, err = l.CreateTopic(ctx, stop, letters, map[string]string{"errors.deadletterqueue.group.enable": "true"})
	return err
}

// deadLetterPrefix returns how the name of a dead-letter topic must start. It assumes the default
// if it may not ask. The cluster then rejects the group's configs if that is wrong.
func (l *load) deadLetterPrefix(ctx context.Context) string {
	var prefix *string
	_ = workload.Retry(ctx, workload.ResponseTimeout, func(ctx context.Context) error {
		resp, err := workload.Send[*kmsg.MetadataResponse](ctx, l.Admin, workload.AnyBroker, workload.MetadataRequest())
		if err != nil {
			return err
		}

		node := resp.Brokers[0].NodeID
		prefix, err = l.config(ctx, node, kmsg.ConfigResourceTypeBroker, fmt.Sprint(node), deadLetterTopicConfig+".prefix")
		return err
	})
	return *cmp.Or(prefix, new(defaultDeadLetterPrefix))
}

// configureGroup sets the group's configs, and waits until all brokers have them. A leader without
// them would skip the first records, or write no dead letters. The cleanup deletes the group and
// its configs, unless the topics are to be kept.
func (l *load) configureGroup(ctx, stop context.Context) error {
	group := l.Topic.Name
	configs := map[string]string{
		"share.auto.offset.reset":                   "earliest",
		"share.delivery.count.limit":                strconv.Itoa(int(deliveryLimit)),
		deadLetterTopicConfig:                       l.letters.Name,
		"errors.deadletterqueue.copy.record.enable": "true",
	}
	changed := maps.Clone(configs)
	changed[lockDurationConfig] = ""
	if !l.KeepTopic {
		l.DeferRemoval(ctx, "the configs of share group "+group, func(ctx context.Context) error {
			return l.alterGroup(ctx, kmsg.IncrementalAlterConfigOpDelete, changed)
		})
		l.DeferRemoval(ctx, "the offsets of share group "+group, func(ctx context.Context) error { return l.DeleteGroup(ctx, group) })
	}

	const set = kmsg.IncrementalAlterConfigOpSet
	for _, duration := range lockDurations {
		if l.alterGroup(stop, set, map[string]string{lockDurationConfig: duration}) == nil {
			break
		}
	}
	// OnceMQ's delays would leave a short run without last attempts. Kafka has none, and rejects the config.
	if l.alterGroup(stop, set, map[string]string{settings.ShareBackoffSetting: "0"}) == nil {
		changed[settings.ShareBackoffSetting] = ""
	}
	if err := l.alterGroup(stop, set, configs); err != nil {
		return err
	}

	return workload.Retry(stop, l.Admin.Timeout, func(ctx context.Context) error {
		resp, err := workload.Send[*kmsg.MetadataResponse](ctx, l.Admin, workload.AnyBroker, workload.MetadataRequest())
		if err != nil {
			return err
		}
		for _, b := range resp.Brokers {
			value, err := l.config(ctx, b.NodeID, kmsg.ConfigResourceTypeGroupConfig, group, deadLetterTopicConfig)
			if err != nil {
				return err
			}
			if value == nil || *value != l.letters.Name {
				return fmt.Errorf("broker %d does not have the configs", b.NodeID)
			}
		}
		return nil
	})
}

// alterGroup sets or deletes configs of the group.
func (l *load) alterGroup(ctx context.Context, op kmsg.IncrementalAlterConfigOp, configs map[string]string) error {
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: l.Topic.Name}
	for name, value := range configs {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: op}
		if op == kmsg.IncrementalAlterConfigOpSet {
			config.Value = &value
		}
		resource.Configs = append(resource.Configs, config)
	}

	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, resource)
	_, _, err := workload.Call[kmsg.Response](ctx, l.Admin, workload.AnyBroker, req)
	return err
}

// config returns the value that one broker has for a config, or nil.
func (l *load) config(ctx context.Context, node int32, kind kmsg.ConfigResourceType, resource, name string) (*string, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: resource, ConfigNames: []string{name}}}
	resp, err := workload.Send[*kmsg.DescribeConfigsResponse](ctx, l.Admin, workload.Node(node), req)
	if err != nil {
		return nil, err
	}

	for _, config := range resp.Resources[0].Configs {
		if config.Name == name {
			return config.Value, nil
		}
	}
	return nil, nil
}
