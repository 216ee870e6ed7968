package preflight

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/configs"
)

// checkTopics finds the topics for the later checks.
func (e *examination) checkTopics(ctx context.Context) {
	all, err := e.source.AllTopics(ctx)
	if e.failed(err, "", "Describe on the topics", Error) {
		return
	}

	var partitions int
	for _, topic := range all.Sorted() {
		if !e.Topics.Selects(topic.Topic) || e.failed(topic.Err, topic.Topic, "Describe on the topic", Error) {
			continue
		}
		if topic.ID == (kadm.TopicID{}) {
			e.add(Error, topic.Topic, "the topic has no ID: the source needs Kafka and inter.broker.protocol.version 2.8 or later")
		}
		e.leaders.Topics[topic.Topic] = topic
		partitions += len(topic.Partitions)
	}

	if len(e.leaders.Topics) == 0 {
		e.add(Error, "", "no topic is selected, or the user may describe none")
	} else {
		e.add(Note, "", "examined %s with %s", humanize.Count(int64(len(e.leaders.Topics)), "topic"), humanize.Count(int64(partitions), "partition"))
	}

	probe := e.source.LookupTopics(ctx, []string{probeName})[probeName]
	e.noteHidden(probe.Err, "topics", e.Topics.All)
}

func (e *examination) checkSettings(ctx context.Context) {
	names := slices.Sorted(maps.Keys(e.leaders.Topics))
	described := adminclient.TopicConfigs(ctx, e.source, names, func(t kadm.ResourceConfig) ([]kadm.Config, error) {
		return t.Configs, adminclient.BrokerError(t.Err, t.ErrMessage)
	})

	for _, name := range names {
		if !e.failed(described[name].Err, name, "DescribeConfigs on the topic", Error) {
			e.judgeSettings(name, described[name].Value)
		}
	}
}

func (e *examination) judgeSettings(topic string, described []kadm.Config) {
	values := make(map[string]string)
	for _, config := range described {
		if config.Value != nil {
			values[config.Key] = *config.Value
		}
	}

	plan := configs.Translate(values, e.Overrides(topic))
	for _, err := range plan.Rejected {
		e.add(Error, topic, "OnceMQ rejects %v; change it on the source, or override it with --config, here and in `oncemq mirror run`", err)
	}
	if version := values["message.format.version"]; strings.HasPrefix(version, "0.") && !strings.HasPrefix(version, "0.11") {
		e.add(Error, topic, "message.format.version=%s stores records in a format older than v2, which cannot be copied", version)
	}
	if limit, _ := strconv.Atoi(values["max.message.bytes"]); limit > adminapi.MirroredBytesMax {
		e.add(Note, topic, "max.message.bytes=%d allows batches above 64 MiB, which OnceMQ cannot store", limit)
	}

	slices.SortFunc(described, func(a, b kadm.Config) int { return strings.Compare(a.Key, b.Key) })
	for _, config := range described {
		if reason := plan.Skipped[config.Key]; reason != "" && config.Source != kmsg.ConfigSourceDefaultConfig {
			e.add(Note, topic, "%s=%.100s is not copied: %s", config.Key, config.MaybeValue(), reason)
		}
	}
}
