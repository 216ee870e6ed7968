package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	topicName = "state"
	keyBytes  = 8
	// checkInterval is log.cleaner.backoff.ms. A partition is at rest after restInterval without a pass.
	checkInterval, restInterval  = 200 * time.Millisecond, time.Second
	pollInterval, scrapeInterval = 25 * time.Millisecond, 100 * time.Millisecond
	// waitTimeout limits each wait for a state of the cluster.
	waitTimeout = 5 * time.Minute
)

// cluster is a cluster with a topic of one partition, and a client.
type cluster struct {
	*brokerproc.Cluster
	dir    string
	client *kgo.Client
	admin  *kadm.Client
}

// withCluster runs use on new nodes, and then removes them.
func (b *benchmark) withCluster(ctx context.Context, cfg brokerproc.ClusterConfig, use func(*cluster) error) (err error) {
	c := &cluster{}
	if c.dir, err = os.MkdirTemp(b.dir, "cluster-"); err != nil {
		return err
	}
	cfg.Dir, cfg.Binary = c.dir, cmp.Or(cfg.Binary, b.binary)
	if c.Cluster, err = brokerproc.StartCluster(cfg); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(), os.RemoveAll(c.dir)) }()
	if err := c.awaitReady(ctx); err != nil {
		return err
	}
	c.client, err = kgo.NewClient(kgo.SeedBrokers(c.Addrs()...), kgo.DefaultProduceTopic(topicName),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(64<<10), kgo.RecordDeliveryTimeout(waitTimeout),
		kgo.MetadataMinAge(10*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return pollInterval }))
	if err != nil {
		return err
	}
	defer c.client.Close()
	c.admin = kadm.NewClient(c.client)
	return use(c)
}

// withCompactedTopic is withCluster with a compacted topic on all nodes.
func (b *benchmark) withCompactedTopic(ctx context.Context, nodes int, configs map[string]string, use func(*cluster) error) error {
	cfg := brokerproc.ClusterConfig{Nodes: nodes, Set: []string{
		fmt.Sprint("log.cleaner.backoff.ms=", checkInterval.Milliseconds()), "auto.leader.rebalance.enable=false",
	}}
	all := map[string]string{"cleanup.policy": "compact", "segment.bytes": strconv.Itoa(b.segmentBytes)}
	maps.Copy(all, configs)
	return b.withCluster(ctx, cfg, func(c *cluster) error {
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

func (c *cluster) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	_, err := c.AwaitReady(ctx)
	return err
}

// await polls a condition until it holds or fails.
func await(ctx context.Context, what string, interval time.Duration, holds func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		if done, err := holds(); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w", what, ctx.Err())
		case <-time.After(interval):
		}
	}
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
func (c *cluster) atRest(ctx context.Context) (largest usage, err error) {
	var last cleanerState
	since := time.Now()
	err = await(ctx, "the cleaners to be idle", scrapeInterval, func() (bool, error) {
		s, err := c.cleaner(ctx)
		if s != last || s.backlog+s.running > 0 {
			last, since = s, time.Now()
		}
		return time.Since(since) > restInterval, err
	})
	for i := 0; i < c.Nodes() && err == nil; i++ {
		var u usage
		u, err = c.usage(i)
		largest = usage{max(largest.bytes, u.bytes), max(largest.files, u.files)}
	}
	return largest, err
}

// usage is the size of a replica's directory.
type usage struct {
	bytes int64
	files int
}

// usage measures the only partition of a node. The metadata group's directory sorts before it.
func (c *cluster) usage(node int) (u usage, err error) {
	groups, err := filepath.Glob(filepath.Join(c.Config(node).Data, "groups", "*"))
	if err != nil || len(groups) != 2 {
		return u, fmt.Errorf("find the partition's directory among %v: %w", groups, cmp.Or(err, os.ErrNotExist))
	}
	entries, err := os.ReadDir(slices.Max(groups))
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil {
			return u, err
		}
		u.bytes, u.files = u.bytes+info.Size(), u.files+1
	}
	return u, err
}

// readBack consumes the topic up to offset end, and returns each key's last record number.
func (c *cluster) readBack(ctx context.Context, end int) (map[int]int, error) {
	consumer, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs()...), kgo.ConsumeTopics(topicName))
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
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
