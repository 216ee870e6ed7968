package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A cluster is the check's own client of OnceMQ or Apache Kafka.
type cluster struct {
	addrs  []string
	login  []kgo.Opt
	client *kgo.Client
	admin  *kadm.Client

	fetchWait time.Duration // of the fetches in read.go
}

func (f *fixture) connect(addrs []string, login ...kgo.Opt) (*cluster, error) {
	c := &cluster{addrs: addrs, login: login, fetchWait: pollInterval}
	var err error
	if c.client, err = c.newClient(); err != nil {
		return nil, err
	}
	c.admin = kadm.NewClient(c.client)
	f.cleanups = append(f.cleanups, func() error { c.client.Close(); return nil })
	return c, nil
}

// newClient returns a client that finds a new leader quickly.
func (c *cluster) newClient(opts ...kgo.Opt) (*kgo.Client, error) {
	defaults := []kgo.Opt{
		kgo.SeedBrokers(c.addrs...), kgo.MetadataMinAge(pollInterval), kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(int) time.Duration { return pollInterval }),
		kgo.ProducerBatchCompression(kgo.NoCompression()), // Faust reads snappy only with a further package
	}
	return kgo.NewClient(slices.Concat(defaults, c.login, opts)...)
}

// bootstrap returns the value of bootstrap.servers.
func (c *cluster) bootstrap() string { return strings.Join(c.addrs, ",") }

// configMap converts NAME=VALUE settings for the admin client.
func configMap(settings []string) map[string]*string {
	configs := make(map[string]*string)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		configs[name] = &value
	}
	return configs
}

// createTopic creates a topic with the default replication factor and NAME=VALUE settings.
func (c *cluster) createTopic(ctx context.Context, topic string, partitions int32, settings ...string) error {
	if _, err := c.admin.CreateTopic(ctx, partitions, -1, configMap(settings), topic); err != nil {
		return fmt.Errorf("create topic %s: %w", topic, err)
	}
	return nil
}

// alterTopic changes NAME=VALUE settings of a topic.
func (c *cluster) alterTopic(ctx context.Context, topic string, settings ...string) error {
	var changes []kadm.AlterConfig
	for name, value := range configMap(settings) {
		changes = append(changes, kadm.AlterConfig{Name: name, Value: value})
	}
	responses, err := c.admin.AlterTopicConfigs(ctx, changes, topic)
	if err == nil {
		err = responses[0].Err
	}
	if err != nil {
		return fmt.Errorf("alter topic %s: %w", topic, err)
	}
	return nil
}

// awaitSettings waits until a topic has NAME=VALUE settings.
func (c *cluster) awaitSettings(ctx context.Context, topic string, settings ...string) error {
	return await(ctx, func() error {
		described, err := c.admin.DescribeTopicConfigs(ctx, topic)
		if err == nil {
			err = described[0].Err
		}
		if err != nil {
			return fmt.Errorf("describe topic %s: %w", topic, err)
		}
		want := configMap(settings)
		for _, config := range described[0].Configs {
			if value, ok := want[config.Key]; ok && *value == config.MaybeValue() {
				delete(want, config.Key)
			}
		}
		for name, value := range want {
			return fmt.Errorf("topic %s lacks %s=%s", topic, name, *value)
		}
		return nil
	})
}

func (c *cluster) produce(ctx context.Context, records ...*kgo.Record) error {
	if err := c.client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("produce: %w", err)
	}
	return nil
}

// endOffsets returns the end offset of each partition of a topic.
func (c *cluster) endOffsets(ctx context.Context, topic string) (map[int32]kadm.ListedOffset, error) {
	ends, err := c.admin.ListEndOffsets(ctx, topic)
	if err = errors.Join(err, ends.Error()); err != nil {
		return nil, fmt.Errorf("list offsets of %s: %w", topic, err)
	}
	if len(ends[topic]) == 0 {
		return nil, fmt.Errorf("topic %s does not exist", topic)
	}
	return ends[topic], nil
}

// checkOpenTransaction fails unless a topic has records of an open transaction. It first asks the
// coordinators, because a transaction that has been decided stays open until its markers arrive.
func (c *cluster) checkOpenTransaction(ctx context.Context, topic string) error {
	ongoing, err := c.admin.ListTransactions(ctx, nil, []string{"Ongoing"})
	if err != nil {
		return fmt.Errorf("list transactions: %w", err)
	}
	if len(ongoing) == 0 {
		return errors.New("no transaction is ongoing")
	}
	ends, err := c.endOffsets(ctx, topic)
	if err != nil {
		return err
	}
	stable, err := c.admin.ListCommittedOffsets(ctx, topic)
	if err = errors.Join(err, stable.Error()); err != nil {
		return fmt.Errorf("list last stable offsets of %s: %w", topic, err)
	}
	for partition, last := range stable[topic] {
		if last.Offset < ends[partition].Offset {
			return nil
		}
	}
	return fmt.Errorf("topic %s has no open transaction", topic)
}

// workUntilCompacted repeats work until compaction has removed records from each of the topics. The
// topics must have no transaction markers, which also leave gaps.
func (c *cluster) workUntilCompacted(ctx context.Context, work func(context.Context) error, topics ...string) error {
	return await(ctx, func() error {
		if err := work(ctx); err != nil {
			return fmt.Errorf("%w: %w", errWrongResult, err)
		}
		for _, topic := range topics {
			if err := c.checkCompacted(ctx, topic); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkCompacted fails unless a topic has fewer records than offsets, although its log starts at 0.
func (c *cluster) checkCompacted(ctx context.Context, topic string) error {
	partitions, err := c.read(ctx, topic)
	if err != nil {
		return err
	}
	starts, err := c.admin.ListStartOffsets(ctx, topic)
	if err = errors.Join(err, starts.Error()); err != nil {
		return fmt.Errorf("list offsets of %s: %w", topic, err)
	}
	for i, records := range partitions {
		if start := starts[topic][int32(i)].Offset; start != 0 {
			return fmt.Errorf("%w: %s/%d starts at offset %d", errWrongResult, topic, i, start)
		}
		if n := len(records); n > 0 && records[n-1].Offset >= int64(n) {
			return nil
		}
	}
	return fmt.Errorf("topic %s has not been compacted", topic)
}

// awaitCommitted waits until a consumer group has committed the end offsets of a topic.
func (c *cluster) awaitCommitted(ctx context.Context, group, topic string) error {
	return await(ctx, func() error {
		ends, err := c.endOffsets(ctx, topic)
		if err != nil {
			return err
		}
		committed, err := c.admin.FetchOffsets(ctx, group)
		if err != nil {
			return fmt.Errorf("fetch offsets of %s: %w", group, err)
		}
		for partition, end := range ends {
			if at := committed[topic][partition].At; at != end.Offset {
				return fmt.Errorf("%s has committed offset %d of %s/%d, want %d", group, at, topic, partition, end.Offset)
			}
		}
		return nil
	})
}

// removeMembers removes the members that a killed program has left in its groups. The programs
// have long sessions, which a loaded machine cannot make expire, so a restart would wait for long.
func (c *cluster) removeMembers(ctx context.Context, groups ...string) error {
	return await(ctx, func() error {
		described, err := c.admin.DescribeGroups(ctx, groups...)
		if err = errors.Join(err, described.Error()); err != nil {
			return fmt.Errorf("describe groups: %w", err)
		}
		for _, group := range described {
			for _, member := range group.Members {
				req := kmsg.NewPtrLeaveGroupRequest()
				req.Group, req.Members = group.Group, []kmsg.LeaveGroupRequestMember{{MemberID: member.MemberID}}
				resp, err := req.RequestWith(ctx, c.client)
				if err == nil {
					err = kerr.ErrorForCode(resp.ErrorCode)
				}
				if err != nil {
					return fmt.Errorf("remove a member of %s: %w", group.Group, err)
				}
			}
		}
		return nil
	})
}

// longSession returns the settings of a group member whose session outlasts any failover, as
// properties with a prefix.
func longSession(prefix string) []string {
	return []string{prefix + "session.timeout.ms=120000", prefix + "heartbeat.interval.ms=30000"}
}
