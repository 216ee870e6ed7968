package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// metadataMinAge lets the test's own clients find a new topic or leader quickly.
const metadataMinAge = 100 * time.Millisecond

// shareCluster is the three nodes that all share clients use.
type shareCluster struct {
	ctx    context.Context
	nodes  *brokerproc.Cluster
	client *kgo.Client
	admin  *kadm.Client
	cli    commandLine
}

func startShareCluster(ctx context.Context, binary, dir string) (*shareCluster, error) {
	nodes, err := brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: binary, Dir: dir, Nodes: 3, Set: []string{
		"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=1",
		"log.cleaner.backoff.ms=100", "group.share.min.record.lock.duration.ms=1000",
		// A change of leader would end the locks, and raise the delivery counts.
		"auto.leader.rebalance.enable=false",
		// No lock expires on a loaded machine, unless a step shortens the time.
		"group.share.record.lock.duration.ms=600000", "group.share.max.record.lock.duration.ms=600000",
	}})
	if err != nil {
		return nil, err
	}
	if _, err := awaitCluster(ctx, "OnceMQ", nodes); err != nil {
		return nil, err
	}

	c := &shareCluster{ctx: ctx, nodes: nodes, cli: commandLine{binary, []string{"-b", nodes.Addr(0)}}}
	if c.client, err = c.newClient(); err != nil {
		return nil, errors.Join(err, nodes.Close())
	}
	c.admin = kadm.NewClient(c.client)
	return c, nil
}

// newClient returns a client that makes one batch of the records of each flush.
func (c *shareCluster) newClient(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(c.nodes.Addrs()...), kgo.ManualFlushing(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(metadataMinAge), kgo.UnknownTopicRetries(-1))...)
}

func (c *shareCluster) close() error {
	c.client.Close()
	return c.nodes.Close()
}

// createTopic creates a topic with one replica, so that no election on a loaded machine changes the
// delivery counts. It takes configs as NAME=VALUE.
func (c *shareCluster) createTopic(name string, partitions int32, configs ...string) error {
	return c.createReplicatedTopic(name, partitions, 1, configs...)
}

func (c *shareCluster) createReplicatedTopic(name string, partitions int32, replicas int16, configs ...string) error {
	values := make(map[string]*string)
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		values[name] = &value
	}
	if _, err := c.admin.CreateTopic(c.ctx, partitions, replicas, values, name); err != nil {
		return fmt.Errorf("create topic %s: %w", name, err)
	}
	return eventually(func() error { return kafkatest.CheckLeadersKnown(c.ctx, c.client, name) })
}

// configureGroup gives a group configs as NAME=VALUE. Unless those have a delay, it gets none, as in Kafka.
func (c *shareCluster) configureGroup(group string, configs ...string) error {
	const delay = "share.retry.backoff.ms="
	if !slices.ContainsFunc(configs, func(config string) bool { return strings.HasPrefix(config, delay) }) {
		configs = append(configs, delay+"0")
	}

	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}

	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
	resp, err := req.RequestWith(c.ctx, c.client)
	if err == nil {
		err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("configure group %s: %w", group, err)
	}
	return nil
}

// produce appends one batch, and returns the first deliveries of its records. A record's key is the
// first letter of its value.
func (c *shareCluster) produce(topic string, partition int32, values ...string) ([]delivery, error) {
	client, err := c.newClient() // another goroutine's flush would split the batch
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return c.produceWith(client, topic, partition, values...)
}

func (c *shareCluster) produceWith(client *kgo.Client, topic string, partition int32, values ...string) ([]delivery, error) {
	ctx, cancel := context.WithTimeout(c.ctx, commandTimeout)
	defer cancel()

	records := make([]*kgo.Record, len(values))
	done := kgo.AbortingFirstErrPromise(client)
	for i, value := range values {
		records[i] = &kgo.Record{Topic: topic, Partition: partition, Key: []byte(value[:1]), Value: []byte(value)}
		client.Produce(ctx, records[i], done.Promise())
	}
	if err := errors.Join(client.Flush(ctx), done.Err()); err != nil {
		return nil, fmt.Errorf("produce to %s: %w", topic, err)
	}

	deliveries := make([]delivery, len(values))
	for i, r := range records {
		deliveries[i] = delivery{topic: topic, partition: partition, offset: r.Offset, count: 1, value: values[i]}
	}
	return deliveries, nil
}

// leader returns the node that leads a topic's first partition.
func (c *shareCluster) leader(topic string) (node int, err error) {
	err = eventually(func() error {
		resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}).RequestWith(c.ctx, c.client)
		if err != nil {
			return err
		}
		for _, p := range resp.Topics[0].Partitions {
			if node = int(p.Leader) - 1; p.Partition == 0 && node >= 0 {
				return nil
			}
		}
		return fmt.Errorf("topic %s has no leader", topic)
	})
	return node, err
}

// finished returns an error unless a group has no lag and starts at the end of each partition.
func (c *shareCluster) finished(group string, topics ...string) error {
	ends, err := c.admin.ListEndOffsets(c.ctx, topics...)
	if err = errors.Join(err, ends.Error()); err != nil {
		return err
	}
	want := make(map[string]string)
	ends.Each(func(end kadm.ListedOffset) {
		want[fmt.Sprint(end.Topic, "/", end.Partition)] = fmt.Sprint("start ", end.Offset, " lag 0")
	})

	req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}}
	resp, err := req.RequestWith(c.ctx, c.client)
	if err != nil {
		return err
	}
	got := make(map[string]string)
	for _, g := range resp.Groups {
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				got[fmt.Sprint(t.Topic, "/", p.Partition)] = fmt.Sprint("start ", p.StartOffset, " lag ", p.Lag)
			}
		}
	}

	if !maps.Equal(got, want) {
		return fmt.Errorf("the group's offsets are %v, want %v", got, want)
	}
	return nil
}

// deadLetters returns the sorted values of a dead-letter topic.
func (c *shareCluster) deadLetters(topic string) (values []string, err error) {
	ctx, cancel := context.WithTimeout(c.ctx, commandTimeout)
	defer cancel()

	ends, err := c.admin.ListEndOffsets(ctx, topic)
	if err = errors.Join(err, ends.Error()); err != nil {
		return nil, err
	}
	client, err := c.newClient(kgo.ConsumeTopics(topic))
	if err != nil {
		return nil, err
	}
	defer client.Close()

	var letters int64
	ends.Each(func(end kadm.ListedOffset) { letters += end.Offset })
	for int64(len(values)) < letters {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	slices.Sort(values)
	return values, nil
}
