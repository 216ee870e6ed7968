//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"maps"
	"path/filepath"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const keyBytes = 8

// compactionSuite holds the flags of the suite compaction.
type compactionSuite struct {
	updates, elections int
	segmentBytes       int
	liveMiB, passMiB   int
}

// compactionRows measures log compaction. The defaults take about two minutes and 2 GiB of disk.
func compactionRows(flags *flag.FlagSet) []row {
	b := new(compactionSuite)
	runner.Between(flags, &b.updates, "updates", 10_000_000, endlessKeys, 1e12, "endless: records to write")
	runner.Between(flags, &b.elections, "elections", 100, 0, 1e6, "endless: leader changes, of which every twentieth follows a kill")
	runner.Between(flags, &b.segmentBytes, "segment-bytes", 16*mib, 1, 1<<30, "segment.bytes of the compacted topics")
	runner.Between(flags, &b.liveMiB, "live", 128, 1, 1e6, "disk: MiB of keys and values")
	runner.Between(flags, &b.passMiB, "pass", 768, 1, 1e6, "pass: MiB of the log to clean")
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
	cfg := clusterOf(count, "log.cleaner.backoff.ms=200", "auto.leader.rebalance.enable=false")
	all := map[string]string{"cleanup.policy": "compact", "segment.bytes": strconv.Itoa(b.segmentBytes)}
	maps.Copy(all, configs)
	return s.withTopic(ctx, cfg, 1, all, func(n *nodes, _ rawclient.Topic) error {
		client, err := n.endpoint().newClient(kgo.DefaultProduceTopic(topicName),
			kgo.ProducerBatchMaxBytes(64<<10), kgo.RecordDeliveryTimeout(awaitTimeout),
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
	return produceAll(ctx, c.client, count, func(i int) *kgo.Record {
		b := make([]byte, keyBytes+valueBytes)
		binary.BigEndian.PutUint64(b, uint64(key(i)))
		binary.BigEndian.PutUint64(b[keyBytes:], uint64(i))
		return &kgo.Record{Key: b[:keyBytes], Value: b[keyBytes:]}
	})
}

// cleanerState holds the cleaner's metrics, summed over the nodes.
type cleanerState struct{ dirty, backlog, running, passes, failures float64 }

func (c *compacted) cleaner(ctx context.Context) (s cleanerState, err error) {
	err = c.metrics(ctx, map[string]*float64{
		"cleaner_dirty_bytes": &s.dirty, "cleaner_backlog_offsets": &s.backlog, "cleaner_passes_running": &s.running,
		"cleaner_passes_total": &s.passes, "cleaner_failed_passes_total": &s.failures,
	})
	if s.failures > 0 {
		err = errors.New("a pass has failed")
	}
	return s, err
}

// atRest waits until the cleaners have been idle for a second, and measures the largest replica.
func (c *compacted) atRest(ctx context.Context) (sample, error) {
	_, err := awaitRest(ctx, "the cleaners to be idle", scrapeInterval, time.Second, func() (cleanerState, bool, error) {
		s, err := c.cleaner(ctx)
		return s, s.backlog+s.running > 0, err
	})
	if err != nil {
		return nil, err
	}
	return c.largestReplica()
}

// readBack consumes the topic up to offset end, and returns each key's last record number.
func (c *compacted) readBack(ctx context.Context, end int) (map[int]int, error) {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()

	last, next := map[int]int{}, 0
	return last, c.endpoint().consume(ctx, topicName, func(fetches kgo.Fetches) (bool, error) {
		for r := range fetches.RecordsAll() {
			last[int(binary.BigEndian.Uint64(r.Key))], next = int(binary.BigEndian.Uint64(r.Value)), int(r.Offset)+1
		}
		return next >= end, nil
	})
}

// largestReplica returns the most space and files that a node has for the cluster's only partition.
func (n *nodes) largestReplica() (sample, error) {
	largest := sample{}
	for i := range n.Nodes() {
		bytes, files, err := directorySize(filepath.Join(n.Config(i).Data, "groups", "0000000000000001"))
		if err != nil {
			return nil, err
		}
		largest.raiseTo(sample{diskSize: mebibytes(bytes), fileCount: float64(files)})
	}
	return largest, nil
}
