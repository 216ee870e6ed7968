package e2e

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// roundTripRecords is the number of records that each client produces and reads back.
const roundTripRecords = 100_000

// newFranz returns a client that survives restarts. By default, franz-go fails a request if the
// broker closes a new connection before its first response.
func newFranz(t *testing.T, b *brokerproc.Broker, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	return kafkatest.NewFranz(t, append(opts, kgo.SeedBrokers(b.Addr()), kgo.AlwaysRetryEOF())...)
}

// franzProduce sends n records to partition 0, keyed by index, and checks that record i is
// acknowledged at offset i.
func franzProduce(t *testing.T, client *kgo.Client, topic string, n int, value func(int) []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	var wrong atomic.Int64
	var first atomic.Pointer[string] // callbacks may outlive a failed test, so they must not use t
	for i := range n {
		record := &kgo.Record{Topic: topic, Key: fmt.Append(nil, i), Value: value(i)}
		client.Produce(ctx, record, func(r *kgo.Record, err error) {
			if err != nil || r.Offset != int64(i) {
				text := fmt.Sprintf("record %d: offset = %d, %v", i, r.Offset, err)
				first.CompareAndSwap(nil, &text)
				wrong.Add(1)
			}
		})
	}
	err := client.Flush(ctx)
	if text := first.Load(); text != nil {
		t.Errorf("%d records failed or got the wrong offset; first: %s", wrong.Load(), *text)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// franzConsume reads n records from partition 0 and checks that they match what franzProduce sent.
func franzConsume(t *testing.T, b *brokerproc.Broker, topic string, n int, value func(int) []byte) {
	t.Helper()
	client := newFranz(t, b, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	for next := 0; next < n; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d records: %v", next, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset != int64(next) || string(r.Key) != fmt.Sprint(next) || !bytes.Equal(r.Value, value(next)) {
				t.Fatalf("record %d: offset %d key %.20q value %.40q", next, r.Offset, r.Key, r.Value)
			}
			next++
		})
	}
}

// franz-go produces 100,000 records idempotently (its default) to a topic created with kadm and
// reads them back.
func TestFranzRoundTrip(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	client := newFranz(t, b, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	admin := kadm.NewClient(client)
	topic := freshName()
	created, err := admin.CreateTopic(t.Context(), 3, 1, nil, topic)
	if err != nil {
		t.Fatal(err)
	}
	details, err := admin.ListTopics(t.Context(), topic)
	if err != nil || len(details[topic].Partitions) != 3 || details[topic].ID != created.ID {
		t.Fatalf("list topic: %+v, %v, want 3 partitions and id %v", details, err, created.ID)
	}
	value := func(i int) []byte { return fmt.Appendf(nil, "order number %d", i) }
	franzProduce(t, client, topic, roundTripRecords, value)
	franzConsume(t, b, topic, roundTripRecords, value)
	start, err := admin.ListStartOffsets(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	end, err := admin.ListEndOffsets(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	for partition, want := range map[int32]int64{0: roundTripRecords, 1: 0, 2: 0} {
		s, _ := start.Lookup(topic, partition)
		e, _ := end.Lookup(topic, partition)
		if s.Err != nil || s.Offset != 0 || e.Err != nil || e.Offset != want {
			t.Errorf("partition %d: start %d (%v), end %d (%v), want 0 and %d", partition, s.Offset, s.Err, e.Offset, e.Err, want)
		}
	}
}

// Compressed batches are stored and served unchanged.
func TestFranzCodecs(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	for name, codec := range map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
		"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	} {
		t.Run(name, func(t *testing.T) {
			client := newFranz(t, b, kgo.ProducerBatchCompression(codec), kgo.RecordPartitioner(kgo.ManualPartitioner()),
				kgo.AllowAutoTopicCreation())
			topic := freshName()
			value := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%s %d ", name, i), 50) }
			franzProduce(t, client, topic, 2000, value)
			franzConsume(t, b, topic, 2000, value)
		})
	}
}
