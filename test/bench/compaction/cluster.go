package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/targets"
)

const (
	topicName = "state"
	keyBytes  = 8
	// checkInterval is log.cleaner.backoff.ms. A partition is at rest after restInterval without a pass.
	checkInterval, restInterval  = 200 * time.Millisecond, time.Second
	pollInterval, scrapeInterval = 25 * time.Millisecond, 100 * time.Millisecond
)

// cluster is a cluster with a topic of one partition, and a client.
type cluster struct {
	*brokerproc.Cluster
	client *kgo.Client
	admin  *kadm.Client
}

// withCompactedTopic runs use on new nodes that all have a compacted topic, and then removes them.
func (b *benchmark) withCompactedTopic(ctx context.Context, nodes int, configs map[string]string, use func(*cluster) error) error {
	cfg := brokerproc.ClusterConfig{Binary: b.binary, Nodes: nodes, Set: []string{
		fmt.Sprint("log.cleaner.backoff.ms=", checkInterval.Milliseconds()), "auto.leader.rebalance.enable=false",
	}}
	all := map[string]string{"cleanup.policy": "compact", "segment.bytes": strconv.Itoa(b.segmentBytes)}
	maps.Copy(all, configs)
	return targets.WithCluster(ctx, b.dir, cfg, func(started *brokerproc.Cluster) (err error) {
		c := &cluster{Cluster: started}
		c.client, err = kgo.NewClient(kgo.SeedBrokers(c.Addrs()...), kgo.DefaultProduceTopic(topicName),
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(64<<10), kgo.RecordDeliveryTimeout(targets.WaitTimeout),
			kgo.MetadataMinAge(10*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return pollInterval }))
		if err != nil {
			return err
		}
		defer c.client.Close()
		c.admin = kadm.NewClient(c.client)
		if err := c.createTopic(ctx, all); err != nil {
			return err
		}
		return use(c)
	})
}

func (c *cluster) createTopic(ctx context.Context, configs map[string]string) error {
	values := map[string]*string{}
	for name, value := range configs {
		values[name] = &value
	}
	if resp, err := c.admin.CreateTopic(ctx, 1, int16(c.Nodes()), values, topicName); err != nil {
		return fmt.Errorf("create topic: %w %s", err, resp.ErrMessage)
	}
	return nil
}

// write produces count records and waits for their acknowledgments. A value starts with its
// record's number, and key maps that number to the key.
func (c *cluster) write(ctx context.Context, count, valueBytes int, key func(i int) int) error {
	var first kgo.FirstErrPromise
	for i := 0; i < count && ctx.Err() == nil; i++ {
		b := make([]byte, keyBytes+valueBytes)
		binary.BigEndian.PutUint64(b, uint64(key(i)))
		binary.BigEndian.PutUint64(b[keyBytes:], uint64(i))
		c.client.Produce(ctx, &kgo.Record{Key: b[:keyBytes], Value: b[keyBytes:]}, first.Promise())
	}
	return cmp.Or(c.client.Flush(ctx), first.Err(), ctx.Err())
}

// cleanerState holds the cleaner's metrics, summed over the nodes.
type cleanerState struct{ dirty, backlog, running, passes, failures float64 }

func (c *cluster) cleaner(ctx context.Context) (s cleanerState, err error) {
	for i := range c.Nodes() {
		m, err := c.Node(i).Metrics(ctx)
		if err != nil {
			return s, err
		}
		for name, sum := range map[string]*float64{
			"dirty_bytes": &s.dirty, "backlog_offsets": &s.backlog, "passes_running": &s.running,
			"passes_total": &s.passes, "failed_passes_total": &s.failures,
		} {
			value, found := m.Sum("oncemq_cleaner_" + name)
			if *sum += value; !found {
				return s, fmt.Errorf("node %d has no metric oncemq_cleaner_%s", i+1, name)
			}
		}
	}
	if s.failures > 0 {
		return s, errors.New("a pass has failed")
	}
	return s, nil
}

// atRest waits until the cleaners are idle, and returns the size of the largest replica.
func (c *cluster) atRest(ctx context.Context) (largest targets.Usage, err error) {
	var last cleanerState
	since := time.Now()
	err = targets.Await(ctx, "the cleaners to be idle", scrapeInterval, func() (bool, error) {
		s, err := c.cleaner(ctx)
		if s != last || s.backlog+s.running > 0 {
			last, since = s, time.Now()
		}
		return time.Since(since) > restInterval, err
	})
	for i := 0; i < c.Nodes() && err == nil; i++ {
		var u targets.Usage
		u, err = targets.PartitionUsage(c.Config(i).Data)
		largest = targets.Usage{Bytes: max(largest.Bytes, u.Bytes), Files: max(largest.Files, u.Files)}
	}
	return largest, err
}

// readBack consumes the topic up to offset end, and returns each key's last record number.
func (c *cluster) readBack(ctx context.Context, end int) (map[int]int, error) {
	consumer, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs()...), kgo.ConsumeTopics(topicName))
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(ctx, targets.WaitTimeout)
	defer cancel()
	last := map[int]int{}
	for next := 0; next < end; {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("read offset %d: %w", next, err)
		}
		for r := range fetches.RecordsAll() {
			last[int(binary.BigEndian.Uint64(r.Key))], next = int(binary.BigEndian.Uint64(r.Value)), int(r.Offset)+1
		}
	}
	return last, nil
}
