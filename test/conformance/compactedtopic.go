package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const compactedName = "compacted"

// compactedEpochs lists the batches of each leader epoch. A letter is a record's key, and a capital
// is a tombstone. Batches lose their first, middle, last or all records, and the second epoch
// vanishes.
var compactedEpochs = [][]string{
	{"abcd", "efg", "hi"},
	{"ac", "gh"},
	{"ijki", "AcL", "lhm", "ig", "mc"},
}

// compactedTopic is a broker with one topic, whose partitions have the same records in different
// codecs.
type compactedTopic struct {
	cluster *brokerproc.Cluster
	records []string // the value at each offset, or "" if compaction removes the record
	keys    []string // the key at each offset
}

func startCompactedTopic(ctx context.Context, binary, dir string) (*compactedTopic, error) {
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{
		Binary: binary, Dir: dir, Nodes: 1, Set: []string{
			noDelay, "log.cleaner.backoff.ms=100", "log.retention.check.interval.ms=100", "transaction.state.log.num.partitions=1",
		},
	})
	if err != nil {
		return nil, err
	}
	if _, err := awaitCluster(ctx, "OnceMQ", cluster); err != nil {
		return nil, err
	}
	t := &compactedTopic{cluster: cluster}
	err = t.withClient(func(client *kgo.Client) error {
		_, err := kadm.NewClient(client).CreateTopic(ctx, int32(len(codecs)), 1, map[string]*string{"cleanup.policy": new("compact")}, compactedName)
		return err
	})
	if err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return t, nil
}

func (t *compactedTopic) withClient(do func(*kgo.Client) error, options ...kgo.Opt) error {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(t.cluster.Addr(0)))...)
	if err != nil {
		return err
	}
	defer client.Close()
	return do(client)
}

// restart starts a new leader epoch.
func (t *compactedTopic) restart(ctx context.Context) error {
	if err := t.cluster.Node(0).Kill(); err != nil {
		return err
	}
	return t.start(ctx)
}

// start starts the stopped broker, and waits until it is ready.
func (t *compactedTopic) start(ctx context.Context) error {
	if err := t.cluster.Start(0); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	_, err := t.cluster.AwaitReady(ctx)
	return err
}

// produce appends batches, written as in compactedEpochs, to every partition.
func (t *compactedTopic) produce(ctx context.Context, batches []string) error {
	first := len(t.records)
	for _, letter := range strings.Split(strings.Join(batches, ""), "") {
		key, value := strings.ToLower(letter), ""
		if key == letter {
			value = fmt.Sprint(strings.Repeat(key, 60), len(t.records)) // long enough to be compressed
		}
		t.keys, t.records = append(t.keys, key), append(t.records, value)
	}
	compression := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}
	for partition, codec := range codecs {
		err := t.withClient(func(client *kgo.Client) error {
			offset := first
			for _, batch := range batches {
				done := kgo.AbortingFirstErrPromise(client)
				for range batch {
					r := &kgo.Record{Topic: compactedName, Partition: int32(partition), Key: []byte(t.keys[offset])}
					if t.records[offset] != "" {
						r.Value = []byte(t.records[offset])
					}
					client.Produce(ctx, r, done.Promise())
					offset++
				}
				if err := errors.Join(client.Flush(ctx), done.Err()); err != nil {
					return err
				}
			}
			return nil
		}, kgo.ManualFlushing(), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(compression[codec]))
		if err != nil {
			return fmt.Errorf("produce with %s: %w", codec, err)
		}
	}
	return nil
}

// compact has the whole topic cleaned, and waits until only the newest value of each key is left.
func (t *compactedTopic) compact(ctx context.Context) error {
	for offset, key := range t.keys {
		if slices.Contains(t.keys[offset+1:], key) {
			t.records[offset] = ""
		}
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	err := t.withClient(func(client *kgo.Client) error {
		_, err := kadm.NewClient(client).AlterTopicConfigs(ctx, []kadm.AlterConfig{
			{Name: "max.compaction.lag.ms", Value: new("1")}, {Name: "delete.retention.ms", Value: new("0")},
		}, compactedName)
		return err
	})
	for got, want := -1, len(t.from(0))*len(codecs); err == nil && got != want; {
		if got, err = t.count(ctx); err != nil {
			err = fmt.Errorf("wait for compaction to leave %d records: %w", want, err)
		}
	}
	return err
}

// count returns the number of records in all partitions.
func (t *compactedTopic) count(ctx context.Context) (n int, err error) {
	err = t.withClient(func(client *kgo.Client) error {
		for ended := 0; ended < len(codecs); {
			fetches := client.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				return err
			}
			fetches.EachRecord(func(r *kgo.Record) {
				if n++; int(r.Offset) == len(t.records)-1 {
					ended++
				}
			})
		}
		return nil
	}, kgo.ConsumeTopics(compactedName))
	return n, err
}

// from returns OFFSET VALUE of the records at and after an offset.
func (t *compactedTopic) from(first int) []string { return linesFrom(t.records, first) }
