package fetch_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/fetch"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The result of a search is written as ERROR:OFFSET@TIMESTAMP/LEADER_EPOCH, where -1 means none. So
// "0:5@900/3" is a record at offset 5 with the timestamp 900, and "0:-1@-1/-1" is no match.

// offsetAt looks up a timestamp in partition 0 of topic "t" and returns code:offset@time/epoch.
func offsetAt(c *kafkatest.Client, version int16, timestamp int64) string {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version = version
	topic, p := kmsg.NewListOffsetsRequestTopic(), kmsg.NewListOffsetsRequestTopicPartition()
	topic.Topic, p.Timestamp = "t", timestamp
	topic.Partitions = append(topic.Partitions, p)
	req.Topics = append(req.Topics, topic)
	got := kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0]
	return fmt.Sprintf("%d:%d@%d/%d", got.ErrorCode, got.Offset, got.Timestamp, got.LeaderEpoch)
}

// timestampLog holds the timestamps of a log, by offset.
type timestampLog []int64

// first is the reference implementation: a linear scan.
func (log timestampLog) first(start, end int, timestamp int64) string {
	if timestamp == fetch.TimestampNewest {
		for _, t := range log[start:end] {
			timestamp = max(timestamp, t)
		}
	}
	for offset := start; offset < end && timestamp >= 0; offset++ {
		if log[offset] >= timestamp {
			return fmt.Sprintf("0:%d@%d/3", offset, log[offset])
		}
	}
	return "0:-1@-1/-1"
}

// Lookups match a linear scan for any timestamp order, batch length, codec, log start offset and
// high watermark.
func TestTimestampLookupMatchesLinearScan(t *testing.T) {
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 5))
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		var log timestampLog
		ends := []int{0} // batch end offsets
		for range 1 + rng.IntN(12) {
			b := rawclient.Plain(make([][]byte, 1+rng.IntN(5))...)
			for range b.Records {
				b.Times = append(b.Times, max(int64(len(log))*rng.Int64N(3)+rng.Int64N(20)-10, -1))
			}
			log = append(log, b.Times...)
			ends = append(ends, len(log))
			p.Append(codectest.Codecs[rng.IntN(len(codectest.Codecs))].Compress(b.Bytes()))
		}
		end := ends[rng.IntN(len(ends))]
		start := rng.IntN(end + 1)
		p.SetStatus(func(s *partition.Status) { s.LogStart, s.HighWatermark = batch.Offset(start), batch.Offset(end) })
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			for timestamp := int64(fetch.TimestampNewest); timestamp < 100; timestamp++ {
				if timestamp == fetch.TimestampEarliest || timestamp == fetch.TimestampLatest {
					continue
				}
				if got, want := offsetAt(c, 11, timestamp), log.first(start, end, timestamp); got != want {
					t.Errorf("seed %d, time %d in %v from %d below %d: %s, want %s", seed, timestamp, log, start, end, got, want)
				}
			}
		})
	}
}

// Each special timestamp works from the version that introduced it. The two for tiered storage find
// nothing.
func TestSpecialTimestamps(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	b := rawclient.Plain(nil, nil, nil)
	b.Times = []int64{5, 9, 7}
	node.At("t", 0).Append(b.Bytes())
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, x := range []struct {
			timestamp int64
			since     int16
			want      string
		}{
			{-1, 1, "0:3@-1"}, {-2, 1, "0:0@-1"}, {-3, 7, "0:1@9"}, {-4, 8, "0:0@-1"}, {-5, 9, "0:-1@-1"}, {-6, 11, "0:-1@-1"},
			{-7, 12, ""}, {-1 << 63, 12, ""}, {0, 1, "0:0@5"}, {6, 1, "0:1@9"}, {10, 1, "0:-1@-1"}, {1<<63 - 1, 1, "0:-1@-1"},
		} {
			for v := int16(1); v <= 11; v++ {
				want := x.want
				if v < x.since {
					want = "35:-1@-1"
				}
				if got := offsetAt(c, v, x.timestamp); !strings.HasPrefix(got, want+"/") {
					t.Errorf("v%d, %d: %s, want %s", v, x.timestamp, got, want)
				}
			}
		}
	})
}

// A request may look up only one timestamp per partition.
func TestSecondTimestampLookupIsRejected(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		req := kmsg.NewPtrListOffsetsRequest()
		req.Version = 7
		topic := kmsg.NewListOffsetsRequestTopic()
		topic.Topic = "t"
		for _, requested := range [][2]int64{{0, 0}, {1, 0}, {0, fetch.TimestampNewest}, {0, fetch.TimestampLatest}, {0, fetch.TimestampLatest}} {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = int32(requested[0]), requested[1]
			topic.Partitions = append(topic.Partitions, p)
		}
		req.Topics = append(req.Topics, topic)
		var got []string
		for _, p := range kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions {
			got = append(got, fmt.Sprintf("%d:%d@%d", p.Partition, p.ErrorCode, p.Offset))
		}
		if want := "0:0@0 1:0@0 0:42@-1 0:0@9 0:0@9"; strings.Join(got, " ") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	})
}
