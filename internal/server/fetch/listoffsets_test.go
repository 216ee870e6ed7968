package fetch_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/fetch"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// One listed offset is written as "ERROR OFFSET/LEADER_EPOCH", so "0 6/4" is offset 6 in epoch 4.
// The results of latestOffsets are PARTITION:ERROR@OFFSET, so "3:78@-1" is error 78 for partition
// 3.

func TestListOffsets(t *testing.T) {
	node := fakenode.TwoPartitions()
	node.At("t", 0).SetStatus(func(s *partition.Status) { s.LogStart, s.HighWatermark, s.NextOffset, s.Term = 3, 6, 9, 4 })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		list := func(v int16, name string, partition int32, epoch int32, timestamp int64) string {
			req := kmsg.NewPtrListOffsetsRequest()
			req.Version = v
			topic, p := kmsg.NewListOffsetsRequestTopic(), kmsg.NewListOffsetsRequestTopicPartition()
			topic.Topic, p.Partition, p.Timestamp, p.CurrentLeaderEpoch, p.MaxNumOffsets = name, partition, timestamp, epoch, 10
			topic.Partitions = append(topic.Partitions, p)
			req.Topics = append(req.Topics, topic)
			resp := kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions[0]
			if resp.Partition != partition || resp.Timestamp != -1 && v > 0 {
				t.Errorf("v%d: %+v", v, resp)
			}
			if v == 0 {
				return fmt.Sprintf("%d %v", resp.ErrorCode, resp.OldStyleOffsets)
			}
			return fmt.Sprintf("%d %d/%d", resp.ErrorCode, resp.Offset, resp.LeaderEpoch)
		}
		for v := int16(0); v <= 11; v++ {
			want := func(code int, offset, epoch int) string {
				switch {
				case v == 0 && code == 0:
					return fmt.Sprintf("0 [%d]", offset)
				case v == 0:
					return fmt.Sprintf("%d []", code)
				case v < 4:
					epoch = -1
				}
				return fmt.Sprintf("%d %d/%d", code, offset, epoch)
			}
			noTimes := 0
			if v == 0 {
				noTimes = 35
			}
			for _, x := range []struct {
				name      string
				partition int32
				epoch     int32
				timestamp int64
				want      string
			}{
				{"t", 0, -1, -1, want(0, 6, 4)}, {"t", 0, -1, -2, want(0, 3, 4)}, {"t", 1, -1, -1, want(0, 3, 3)},
				{"t", 0, -1, 1 << 40, want(noTimes, -1, -1)},
				{"t", 2, -1, -1, want(3, -1, -1)}, {"t", -1, -1, -1, want(3, -1, -1)}, {"u", 0, -1, -1, want(3, -1, -1)},
			} {
				if got := list(v, x.name, x.partition, x.epoch, x.timestamp); got != x.want {
					t.Errorf("v%d %+v: %s", v, x, got)
				}
			}
			if v >= 4 {
				if got := list(v, "t", 0, 3, -1) + " " + list(v, "t", 0, 5, -1) + " " + list(v, "t", 0, 4, -1); got != "74 -1/-1 75 -1/-1 0 6/4" {
					t.Errorf("v%d: older, newer and current leader epoch = %s, want errors 74, 75 and none", v, got)
				}
			}
			node.At("t", 1).SetStatus(func(s *partition.Status) { s.Ready = false })
			code := 78
			if v < 5 {
				code = 5
			}
			if got := list(v, "t", 1, -1, -1); got != want(code, -1, -1) {
				t.Errorf("v%d: leader not ready: response = %s, want error 78, or 5 before v5", v, got)
			}
			node.At("t", 1).SetStatus(func(s *partition.Status) { s.Ready = true })
		}
	})
}

// latestOffsets lists and formats the latest offsets of partitions 0 to n-1 of topic "t".
func latestOffsets(c *kafkatest.Client, version int16, n int) string {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version = version
	topic := kmsg.NewListOffsetsRequestTopic()
	topic.Topic = "t"
	for i := range n {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = int32(i), fetch.TimestampLatest
		topic.Partitions = append(topic.Partitions, p)
	}
	req.Topics = append(req.Topics, topic)
	var s []string
	for _, p := range kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions {
		s = append(s, fmt.Sprintf("%d:%d@%d", p.Partition, p.ErrorCode, p.Offset))
	}
	return strings.Join(s, " ")
}

// ListOffsets responds only after confirming leadership, and fails if it cannot.
func TestListOffsetsAreConfirmed(t *testing.T) {
	node := fakenode.ThreeNodes()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		if got := latestOffsets(c, 1, 5) + ", " + latestOffsets(c, 5, 5); got != "0:0@3 1:6@-1 2:6@-1 3:5@-1 4:5@-1, 0:0@3 1:6@-1 2:6@-1 3:78@-1 4:78@-1" {
			t.Error(got)
		}
		p := node.At("t", 0)
		confirm := func(f func(context.Context) error) {
			p.Mu.Lock()
			p.ConfirmFunc = f
			p.Mu.Unlock()
		}
		// Records committed during the confirmation count.
		confirm(func(context.Context) error {
			p.Append(kafkatest.Plain(2, ""))
			return nil
		})
		if got := latestOffsets(c, 7, 1); got != "0:0@5" {
			t.Error(got)
		}
		// The leader was deposed.
		confirm(func(context.Context) error { return raftgroup.ErrNotLeader })
		if got := latestOffsets(c, 7, 1); got != "0:78@-1" {
			t.Error(got)
		}
		node.SetLeader("t", 0, 9, 9, 9)
		if got := latestOffsets(c, 7, 1); got != "0:6@-1" {
			t.Error(got)
		}
		// The replica is no longer ready after the confirmation.
		confirm(func(context.Context) error {
			p.SetStatus(func(s *partition.Status) { s.Ready = false })
			return nil
		})
		if got := latestOffsets(c, 7, 1); got != "0:6@-1" {
			t.Error(got)
		}
	})
}

// Searches on a slow disk take longer in total than a confirmation may, and all still succeed.
func TestSlowSearchesDoNotFailLaterPartitions(t *testing.T) {
	const partitions = 5 * request.ParallelMax
	node := fakenode.New()
	node.AddTopic("t", partitions)
	req := &kmsg.ListOffsetsRequest{Version: 7, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "t"}}}
	for i := range int32(partitions) {
		node.At("t", i).OnSearch = func() { time.Sleep(request.ConfirmTimeout / 2) }
		node.At("t", i).ConfirmFunc = context.Cause
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.ListOffsetsRequestTopicPartition{Partition: i, CurrentLeaderEpoch: -1, Timestamp: 1})
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for _, p := range kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req).Topics[0].Partitions {
			if p.ErrorCode != 0 {
				t.Fatalf("partition %d: error code = %d, want 0", p.Partition, p.ErrorCode)
			}
		}
	})
}

func TestStalledConfirmationFailsOnlyItsPartition(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 200)
	stuck := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	node.At("t", 0).ConfirmFunc, node.At("t", 150).ConfirmFunc = stuck, stuck
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		began := time.Now()
		got := latestOffsets(c, 7, 200)
		if took := time.Since(began); took != request.ConfirmTimeout {
			t.Errorf("ListOffsets took %v, want ConfirmTimeout", took)
		}
		if strings.Count(got, ":0@0") != 198 || !strings.Contains(got, "150:78@-1") || !strings.HasPrefix(got, "0:78@-1") {
			t.Error(got)
		}
	})
}
