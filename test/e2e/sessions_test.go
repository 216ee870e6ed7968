//go:build integration

package e2e

import (
	"context"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// franz-go reads every record once and in order through a fetch session with many partitions, few
// of them active at a time, while every response hits its byte limits and partitions are paused and
// resumed.
func TestFranzSession(t *testing.T) {
	t.Parallel()
	const partitions, each = 100, 50
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir()}) // the metric counts all sessions
	topic := newTopic(t, dial(t, b), partitions)
	producer := newFranz(t, b, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic(topic.Name))
	consumer := newFranz(t, b, kgo.ConsumeTopics(topic.Name), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxBytes(4<<10), kgo.FetchMaxPartitionBytes(1<<10))
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	go func() {
		for i := range partitions * each {
			r := &kgo.Record{Partition: int32(i / 7 % partitions), Value: fmt.Appendf(make([]byte, 100), "%d", i)}
			producer.Produce(ctx, r, nil)
		}
	}()
	next, total := make([]int64, partitions), 0
	for round := int32(0); total < partitions*each; round++ {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d records: %v", total, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset != next[r.Partition] {
				t.Fatalf("partition %d: offset %d, want %d", r.Partition, r.Offset, next[r.Partition])
			}
			next[r.Partition]++
			total++
		})
		if total > partitions*each/2 { // stop pausing so that all records arrive
			consumer.ResumeFetchPartitions(consumer.PauseFetchPartitions(nil))
			continue
		}
		consumer.PauseFetchPartitions(map[string][]int32{topic.Name: {round % partitions}})
		consumer.ResumeFetchPartitions(map[string][]int32{topic.Name: {(round + partitions - 5) % partitions}})
	}
	if brokerMetric(t, b, "oncemq_fetch_sessions") < 1 {
		t.Error("broker reports no fetch session")
	}
}

// beginSession creates a fetch session for partition 0 and returns its ID.
func beginSession(t *testing.T, c *rawclient.Client, topic rawclient.Topic) int32 {
	t.Helper()
	req := rawclient.FetchRequest(rawclient.FetchVersion, topic, 0, batch.Offset(0), 0)
	req.SessionEpoch = 0
	a, err := rawclient.Roundtrip[*kmsg.FetchResponse](c, req)
	if err != nil || a.ErrorCode != 0 {
		t.Fatalf("%+v, %v", a, err)
	}
	return a.SessionID
}
