package server_test

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A timeout of 0 or less waits for the fsync, but not for ever.
func TestProduceWithoutTimeout(t *testing.T) {
	for _, timeout := range []int32{0, -1, -1 << 31} {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		p.Hold()
		servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			req := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))
			req.TimeoutMillis = timeout
			c.Send(req)
			<-time.After(29 * time.Second)
			p.Finish(1)
			kafkatest.WantProduced(t, c.Receive(), storedAt(0))
			kafkatest.WantProduced(t, kafkatest.RoundTrip(c, req), failedWith(kerr.RequestTimedOut))
			p.Finish(1)
		})
	}
}

// batchCounts returns oncemq_batches_total by "verdict/cause".
func batchCounts(t *testing.T, h *servertest.Harness) map[string]float64 {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(h.Server.Metrics.Collectors()...)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	counts := make(map[string]float64)
	for _, family := range families {
		if family.GetName() == "oncemq_batches_total" {
			for _, m := range family.Metric {
				counts[m.Label[1].GetValue()+"/"+m.Label[0].GetValue()] = m.Counter.GetValue()
			}
		}
	}
	return counts
}

// Every batch is counted once, in a series that existed before.
func TestEveryBatchOutcomeIsCounted(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 2)
	delete(node.Partitions, fakenode.Key{Topic: kafkatest.TopicID("t"), Index: 1})
	p := node.At("t", 0)
	good := kafkatest.Plain(1, "")
	changed := func(at int, bits byte) []byte {
		b := slices.Clone(good)
		b[at] ^= bits
		return b
	}
	const attributes = rawclient.FieldAttributes + 1
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		for i, x := range []struct {
			want      string
			records   []byte
			err       error
			partition int32
			version   int16
		}{
			{"stored/no_producer", good, nil, 0, 9},
			{"refused/invalid_timestamp", good, fmt.Errorf("%w: too new", partition.ErrTimestamp), 0, 9},
			{"refused/invalid_timestamp", kafkatest.Seal(changed(attributes, rawclient.AttributeLogAppendTime)), nil, 0, 9},
			{"refused/too_large", good, partition.ErrTooLarge, 0, 9},
			{"refused/corrupt", changed(rawclient.FieldCRC, 1), nil, 0, 9},
			{"refused/invalid_record", kafkatest.Seal(changed(batch.HeaderSize, 1)), nil, 0, 9},
			{"refused/invalid_record", kafkatest.Seal(changed(attributes, 3)), nil, 0, 9}, // not lz4
			{"refused/transactional", kafkatest.Seal(changed(attributes, rawclient.AttributeTransactional)), nil, 0, 9},
			{"refused/unknown_partition", good, nil, 2, 9},
			{"refused/invalid_request", good, nil, 0, 2},
			{"refused/invalid_request", kafkatest.Codec("zstd").Compress(good), nil, 0, 6},
			{"postponed/not_leader", good, nil, 1, 9},
			{"uncertain/other", good, partition.ErrCorrupt, 0, 9},
		} {
			want := batchCounts(t, h)
			if _, ok := want[x.want]; !ok {
				t.Errorf("case %d: no series %s before its first batch", i, x.want)
			}
			want[x.want]++
			p.AckFunc = func(batch.Header) partition.Ack { return partition.Ack{Err: x.err} }
			req := kafkatest.ProduceOne(x.version, -1, x.records)
			req.Topics[0].Partitions[0].Partition = x.partition
			c := h.Client()
			kafkatest.RoundTrip(c, req)
			c.Close()
			synctest.Wait()
			if got := batchCounts(t, h); !maps.Equal(got, want) {
				t.Errorf("case %d: counts = %v, want one more %s", i, got, x.want)
			}
		}
	})
}

func TestHugeTopicNameIsShortenedInProduceLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := servertest.Start(t, server.Config{}, fakenode.New())
		defer h.Stop()
		for _, acks := range []int16{2, 0} { // a rejected batch, and a closed connection
			c := h.Client()
			req := kafkatest.Produce(9, acks, map[string][][]byte{kafkatest.Placeholder: {kafkatest.Plain(1, "")}})
			c.Send(kafkatest.Stretch(req, strings.Repeat("\x00", 1<<20)))
			_, _ = c.ReceiveFrame()
			c.Close()
			synctest.Wait()
		}
		if lines := h.Log.Lines(); len(lines) != 2 || len(lines[0]) > 2000 || len(lines[1]) > 2000 {
			t.Errorf("logged %d lines of %d bytes in all, want two short ones", len(lines), len(strings.Join(lines, "")))
		}
	})
}

// Each of 100,000 partitions gets its result, with one log line, one metadata refresh and a bounded
// amount of allocation per partition. Each kind of entry takes another path through validation.
func TestProduceCostIsLinearInPartitions(t *testing.T) {
	const partitions = 100_000
	node := fakenode.New()
	node.AddTopic("t", 1)
	req := kafkatest.Produce(9, -1, nil)
	for i := range partitions / 10 {
		topic := kmsg.ProduceRequestTopic{Topic: []string{"t", fmt.Sprint("unknown", i)}[i%2]}
		for j := range int32(10) {
			topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: j % 2})
		}
		req.Topics = append(req.Topics, topic)
	}
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		resp := kafkatest.Ask[*kmsg.ProduceResponse](c, req)
		runtime.ReadMemStats(&after)
		codes := make(map[int16]int)
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				codes[p.ErrorCode]++
			}
		}
		if want := map[int16]int{3: partitions * 3 / 4, 87: partitions / 4}; !maps.Equal(codes, want) {
			t.Errorf("codes = %v, want %v", codes, want)
		}
		// The figure includes the client's allocations and all garbage.
		if each := (after.TotalAlloc - before.TotalAlloc) / partitions; each > 2*server.ProducedBytes {
			t.Errorf("%d bytes allocated per partition, want at most %d", each, 2*server.ProducedBytes)
		}
		if lines := h.Log.Lines(); len(lines) != 1 || node.Refreshes != 1 {
			t.Errorf("%d log lines and %d refreshes, want 1 and 1", len(lines), node.Refreshes)
		}
	})
}
