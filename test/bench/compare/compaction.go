//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	// beforeCompaction is the last commit without log compaction.
	beforeCompaction = "a376096"
	keyBytes         = 8
)

// compactionSuite holds the flags of the suite compaction.
type compactionSuite struct {
	updates, elections int
	segmentBytes       int
	liveMiB, passMiB   int
}

// compactionRows measures log compaction. The defaults take about two minutes and 2 GiB of disk.
func compactionRows(flags *flag.FlagSet) []row {
	b := new(compactionSuite)
	intFlag(flags, &b.updates, "updates", 10_000_000, endlessKeys, 1e12, "endless: records to write")
	intFlag(flags, &b.elections, "elections", 100, 0, 1e6, "endless: leader changes, of which every twentieth follows a kill")
	intFlag(flags, &b.segmentBytes, "segment-bytes", 16*mib, 1, 1<<30, "segment.bytes of the compacted topics")
	intFlag(flags, &b.liveMiB, "live", 128, 1, 1e6, "disk: MiB of keys and values")
	intFlag(flags, &b.passMiB, "pass", 768, 1, 1e6, "pass: MiB of the log to clean")
	overhead := func(v values) float64 {
		return v.median(oncemq, diskSize) / mebibytes(int64(b.liveMiB*mib+b.segmentBytes))
	}
	return []row{
		{name: "endless", title: "1,000 keys at rest, after updates and elections on three nodes", measure: b.endless, targets: []target{
			atMost("size", own(diskSize), 64, "MiB"),
			atMost("files", own(fileCount), 20, "files")}},
		{name: "disk", title: "updates of random keys", measure: b.disk, targets: []target{
			atMost("largest size at rest", overhead, 2, "× the live data and a segment")}},
		{name: "pass", title: "cleaning beside a producer", measure: b.pass, targets: []target{
			atLeast("cleaning rate", own(cleaningRate), 150, cleaningRate),
			atMost("produce p99 during a pass", latencyDuringPass, 2, "× without")}},
		othersRow("compaction", beforeCompaction),
	}
}

// compacted is a cluster with a compacted topic of one partition, and a client.
type compacted struct {
	*nodes
	client *kgo.Client
	admin  *kadm.Client
}

// withCompactedTopic runs use on new nodes that all have a compacted topic, and then removes them.
func (b *compactionSuite) withCompactedTopic(s *session, ctx context.Context, count int, configs map[string]string, use func(*compacted) error) error {
	cfg := brokerproc.ClusterConfig{Binary: s.cfg.binary, Nodes: count, Set: []string{"log.cleaner.backoff.ms=200", "auto.leader.rebalance.enable=false"}}
	all := map[string]string{"cleanup.policy": "compact", "segment.bytes": strconv.Itoa(b.segmentBytes)}
	maps.Copy(all, configs)
	return s.withNodes(ctx, cfg, func(n *nodes) error {
		if _, err := n.endpoint().createTopic(ctx, topicName, 1, all); err != nil {
			return err
		}
		client, err := kgo.NewClient(kgo.SeedBrokers(n.Addrs()...), kgo.DefaultProduceTopic(topicName),
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(64<<10), kgo.RecordDeliveryTimeout(awaitTimeout),
			kgo.MetadataMinAge(10*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return pollInterval }))
		if err != nil {
			return err
		}
		defer client.Close()
		return use(&compacted{nodes: n, client: client, admin: kadm.NewClient(client)})
	})
}

// write produces count records and waits for their acknowledgments. A value starts with its
// record's number, and key maps that number to the key.
func (c *compacted) write(ctx context.Context, count, valueBytes int, key func(i int) int) error {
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

func (c *compacted) cleaner(ctx context.Context) (s cleanerState, err error) {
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

// atRest waits until the cleaners have been idle for a second, and measures the largest replica.
func (c *compacted) atRest(ctx context.Context) (sample, error) {
	var last cleanerState
	since := time.Now()
	err := await(ctx, "the cleaners to be idle", scrapeInterval, func() (bool, error) {
		s, err := c.cleaner(ctx)
		if s != last || s.backlog+s.running > 0 {
			last, since = s, time.Now()
		}
		return time.Since(since) > time.Second, err
	})
	if err != nil {
		return nil, err
	}
	return c.largestReplica()
}

// readBack consumes the topic up to offset end, and returns each key's last record number.
func (c *compacted) readBack(ctx context.Context, end int) (map[int]int, error) {
	consumer, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs()...), kgo.ConsumeTopics(topicName))
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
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
