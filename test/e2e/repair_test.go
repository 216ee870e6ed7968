//go:build integration

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func markedValue(i int) []byte { return fmt.Appendf(nil, "<value %03d>", i) }

// produceMarked stores n records in partition 0, each in a batch of its own, as franzProduce would.
func produceMarked(t *testing.T, b *brokerproc.Broker, topic string, n int) {
	t.Helper()
	client := newFranz(t, b, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))
	for i := range n {
		record := &kgo.Record{Topic: topic, Key: fmt.Append(nil, i), Value: markedValue(i)}
		if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

// awaitMarked waits until a data directory has record i, and returns its segment and position.
func awaitMarked(t *testing.T, data string, i int) (name string, content []byte, at int) {
	t.Helper()
	eventually(t, func() (bool, string) {
		name, content, at = findInLogs(t, data, string(markedValue(i)))
		return name != "", fmt.Sprintf("%s has no record %d", data, i)
	})
	return name, content, at
}

// corruptMarked flips a bit of record i in place. It returns the segment's name and its content
// before, up to the last record: a later entry may be uncommitted and get replaced.
func corruptMarked(t *testing.T, data string, i int) (string, []byte) {
	t.Helper()
	name, content, at := awaitMarked(t, data, i)
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err == nil {
		_, err = file.WriteAt([]byte{content[at] ^ 1}, int64(at))
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return name, content[:bytes.LastIndex(content, []byte("<value "))+len(markedValue(i))]
}

// Each copy is corrupt in a sealed segment, which the scrubber or the consumer finds, and in the
// active one, which keeps all replicas from opening. A consumer gets every record, and the files
// end as they were written.
func TestCorruptionOnEveryCopyIsPatched(t *testing.T) {
	t.Parallel()
	const records = 54 // the fourth segment then has the last six, besides a few frames
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{"log.segment.entries=16", "log.scrub.interval.ms=500"}})
	topic := replicatedTopic(t, c, nil)
	produceMarked(t, c.Node(0), topic.Name, records)
	for i := range c.Nodes() {
		awaitMarked(t, c.Config(i).Data, records-1)
	}
	if err := c.Terminate(t.Context()); err != nil {
		t.Fatal(err)
	}
	written := map[string][]byte{}
	for i := range c.Nodes() {
		for _, record := range []int{3 + i, records - 4 + i} {
			name, content := corruptMarked(t, c.Config(i).Data, record)
			written[name] = content
		}
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	awaitNodes(t, c)
	awaitFullISR(t, c, topic)
	eventually(t, func() (bool, string) {
		for name, content := range written {
			if now, err := os.ReadFile(name); err != nil || !bytes.HasPrefix(now, content) {
				return false, name + " differs from what was written"
			}
		}
		return true, ""
	})
	franzConsume(t, c.Node(0), topic.Name, records, markedValue)
	if err := c.Terminate(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range c.Nodes() {
		if code, out := runToEnd(t, "check-data", c.Config(i).Data); code != 0 || strings.Contains(out, "note") {
			t.Errorf("check-data of node %d exited with %d:\n%s", i+1, code, out)
		}
	}
}

// The only replica, which startup rejects, serves the records before and after a corrupt one. A fetch
// of that record and a write get KAFKA_STORAGE_ERROR.
func TestOnlyCopyServesIntactRecords(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	topic := newTopic(t, dial(t, b), 1)
	produceMarked(t, b, topic.Name, 10)
	terminate(t, b)
	corruptMarked(t, b.Config().Data, 5)
	b = ownBroker(t, b.Config())

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	consume := func(from kgo.Offset, first, next int) *kgo.Client {
		client := newFranz(t, b, kgo.KeepRetryableFetchErrors(), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic.Name: {0: from}}))
		for i := first; i < next; i++ {
			fetches := client.PollRecords(ctx, 1)
			if got := fetches.Records(); len(got) != 1 || got[0].Offset != int64(i) || !bytes.Equal(got[0].Value, markedValue(i)) {
				t.Fatalf("fetch at %d = %v, %v", i, got, fetches.Err())
			}
		}
		return client
	}
	consume(kgo.NewOffset().At(6), 6, 10)
	if fetches := consume(kgo.NewOffset().AtStart(), 0, 5).PollFetches(ctx); !errors.Is(fetches.Err(), kerr.KafkaStorageError) {
		t.Errorf("fetch of the corrupt record = %v, %v, want KAFKA_STORAGE_ERROR", fetches.Records(), fetches.Err())
	}
	producer := newFranz(t, b, kgo.RecordRetries(1), kgo.DisableIdempotentWrite())
	if err := producer.ProduceSync(ctx, &kgo.Record{Topic: topic.Name}).FirstErr(); !errors.Is(err, kerr.KafkaStorageError) {
		t.Errorf("produce = %v, want KAFKA_STORAGE_ERROR", err)
	}
	eventually(t, func() (bool, string) {
		return strings.Contains(b.Output(), "the next intact record has offset 6"), "the log does not say where to resume"
	})
}
