package queue

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
)

// This file has the settings of a queue's two topics.

const (
	// PrefixSetting is the broker setting with which the name of a dead-letter topic must begin.
	PrefixSetting = settings.DeadLetterTopicSetting + ".prefix"

	// messageBytesMax is the highest max.message.bytes. The broker writes dead letters of up to that
	// size whatever their topic's limit is, and each must fit the retry topic.
	messageBytesMax = 64 << 20
	// letterKeyHeader is the dedup.header of a new dead-letter topic.
	letterKeyHeader = "dead-letter-id"
	// createWait is how long the broker may take to create a topic and elect its leader.
	createWait = 10 * time.Second
)

// keepAll are the settings with which a topic never deletes a record.
var keepAll = map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}

// deadLetterConfigs make a topic take dead letters, and store each once despite a failover.
var deadLetterConfigs = merge(settings.QueueKeys(letterKeyHeader), map[string]string{settings.DeadLetterQueueSetting: "true"})

// DeadLetterFlags returns the flags with which `oncemq topic create` or `topic alter` makes a topic take
// dead letters like one that Create has made.
func DeadLetterFlags() string { return configFlags(deadLetterConfigs) }

// retryKeyConfigs make a topic drop the second of two concurrent retries.
var retryKeyConfigs = settings.QueueKeys(headerID)

// retryConfigs are the other settings of a new retry topic. A broker default for compression.type
// could enlarge a record beyond the limit, and the ledger compares times with those of dead letters.
var retryConfigs = map[string]string{
	"max.message.bytes":      strconv.Itoa(messageBytesMax),
	"compression.type":       "producer",
	"message.timestamp.type": "LogAppendTime",
}

// DeadLetterPrefix returns the value of PrefixSetting, or its default if a broker's settings cannot
// be read.
func DeadLetterPrefix(ctx context.Context, c *adminclient.Client) (prefix string, known bool) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Leader)
	defer cancel()

	if brokers, _ := c.Admin.ListBrokers(ctx); len(brokers) > 0 {
		described, _ := c.Admin.DescribeBrokerConfigs(ctx, brokers[0].NodeID)
		for _, broker := range described {
			for _, config := range broker.Configs {
				if config.Key == PrefixSetting {
					return config.MaybeValue(), true
				}
			}
		}
	}
	return settings.Defaults().DeadLetterPrefix, false
}

// deletesRecords reports whether retention or compaction applies to a topic.
func deletesRecords(v settings.Values) bool {
	limited := v.Retention >= 0 || v.RetentionBytes >= 0
	return v.CleanupPolicy.Contains(settings.PolicyCompact) || v.CleanupPolicy.Contains(settings.PolicyDelete) && limited
}

// faults collects what is wrong with a topic, and the settings that would repair it.
type faults struct {
	problems []string
	repair   map[string]string
}

func (f *faults) add(problem string, repair map[string]string) {
	f.problems = append(f.problems, problem)
	f.repair = merge(f.repair, repair)
}

// err returns nil if there are no faults.
func (f *faults) err(topic string) error {
	if len(f.problems) == 0 {
		return nil
	}
	return errorOf(ErrUnsuitable, "topic %s %s; if it is meant for this group, run `oncemq topic alter %[1]s %[3]s`",
		topic, strings.Join(f.problems, ", and "), configFlags(f.repair))
}

// checkDeadLetterTopic fails if an existing topic would reject or lose dead letters. With lenient, a
// limited retention is taken for the operator's choice.
func (q *Queue) checkDeadLetterTopic(ctx context.Context, name string, lenient bool) error {
	v, err := q.topicSettings(ctx, name)
	if err != nil {
		return err
	}

	var f faults
	if !v.DeadLetterQueue || v.Keys.By != settings.KeyByNone && v.Keys.By != settings.KeyByHeader {
		f.add("takes no dead letters", deadLetterConfigs)
	}
	onlyExpires := len(f.problems) == 0 && !v.CleanupPolicy.Contains(settings.PolicyCompact)
	if deletesRecords(v) {
		f.add("deletes its records", keepAll)
	}

	err = f.err(name)
	if err != nil && lenient && onlyExpires {
		q.warnf("%v", err)
		return nil
	}
	return err
}

// IsRetryTopic reports whether a topic's idempotency keys are the IDs of retried dead letters.
func IsRetryTopic(keys settings.Keys) bool {
	return keys.By == settings.KeyByHeader && keys.Header == headerID
}

// checkRetryTopic fails if the existing retry topic could lose a record or store it twice.
func (q *Queue) checkRetryTopic(ctx context.Context) (settings.Values, error) {
	name := RetryTopic(q.Group)
	v, err := q.topicSettings(ctx, name)
	if err != nil {
		return v, err
	}

	var f faults
	if !IsRetryTopic(v.Keys) {
		f.add("would store concurrent retries twice", retryKeyConfigs)
	}
	if deletesRecords(v) {
		f.add("deletes its records, which may still wait for a worker", keepAll)
	}
	if len(f.problems) > 0 {
		f.repair = merge(f.repair, retryConfigs)
	}
	return v, f.err(name)
}

// createTopic creates a topic with one partition, unless another caller has just done so.
func (q *Queue) createTopic(ctx context.Context, name string, replicas int, configs map[string]string) (created bool, _ error) {
	topic := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: 1, ReplicationFactor: int16(replicas)}
	for _, key := range slices.Sorted(maps.Keys(configs)) {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: new(configs[key])})
	}
	req := &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{topic}, TimeoutMillis: int32(createWait.Milliseconds())}

	ctx, cancel := context.WithTimeout(ctx, createWait+q.Client.Timeouts.Request)
	defer cancel()
	resp, err := req.RequestWith(ctx, q.Client.Kafka)
	switch {
	case err != nil:
	case len(resp.Topics) != 1:
		err = adminclient.ErrMissingResult
	default:
		err = adminclient.ResponseError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
	}

	if errors.Is(err, kerr.TopicAlreadyExists) {
		return false, nil
	}
	return err == nil, topicError(err, kmsg.ACLOperationCreate, name, "create")
}

// configFlags formats settings as the flags of a command, sorted by name.
func configFlags(configs map[string]string) string {
	var flags []string
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		flags = append(flags, fmt.Sprintf("--config %s=%s", name, configs[name]))
	}
	return strings.Join(flags, " ")
}

// merge returns a new map with the settings of all. Later ones win.
func merge(all ...map[string]string) map[string]string {
	merged := make(map[string]string)
	for _, configs := range all {
		maps.Copy(merged, configs)
	}
	return merged
}
