package admin_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// formatDeleteRecords formats each partition with its error code and log start offset.
func formatDeleteRecords(t *testing.T, resp *kmsg.DeleteRecordsResponse) string {
	t.Helper()
	var s []string
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			s = append(s, fmt.Sprintf("%s/%d:%d@%d", topic.Topic, p.Partition, p.ErrorCode, p.LowWatermark))
		}
	}
	if resp.ThrottleMillis != 0 {
		t.Errorf("v%d: throttle time = %d ms, want 0", resp.Version, resp.ThrottleMillis)
	}
	return strings.Join(s, " ")
}

func TestDeleteRecordsEveryVersion(t *testing.T) {
	for v := int16(0); v <= 2; v++ {
		node := fakenode.TwoPartitions() // 9 and 3 records
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			ask := func(req *kmsg.DeleteRecordsRequest) string {
				return formatDeleteRecords(t, kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, req))
			}
			for _, x := range [][2]string{
				{ask(kafkatest.DeleteRecords(v)), ""},
				{ask(kafkatest.DeleteRecords(v, 0, 0)), "t/0:0@0 t/1:0@0"},
				// offset 4 is inside a batch
				{ask(kafkatest.DeleteRecords(v, 4, 4, 0)), "t/0:0@4 t/1:1@-1 t/2:3@-1"},
				// the log start offset is already higher
				{ask(kafkatest.DeleteRecords(v, 3)), "t/0:0@4"},
				{ask(kafkatest.DeleteRecords(v, 10, 3)), "t/0:1@-1 t/1:0@3"},
				{ask(kafkatest.DeleteRecords(v, -2)), "t/0:1@-1"},
				{ask(kafkatest.DeleteRecords(v, -1, -1)), "t/0:0@9 t/1:0@3"},
			} {
				if x[0] != x[1] {
					t.Errorf("v%d: %q, want %q", v, x[0], x[1])
				}
			}
			if s := node.At("t", 0).Status(); s.LogStart != 9 {
				t.Errorf("v%d: log start offset = %d, want 9", v, s.LogStart)
			}
			other := kafkatest.DeleteRecords(v, 5)
			other.Topics = append(other.Topics, kafkatest.DeleteRecords(v, 5, 5).Topics...)
			other.Topics[0].Topic, other.Topics[1].Partitions[1].Partition = "u", -1
			if got := ask(other); got != "u/0:3@-1 t/0:0@9 t/-1:3@-1" {
				t.Errorf("v%d: %s", v, got)
			}
		})
	}
}

// A failing or slow partition does not affect the others.
func TestDeleteRecordsErrors(t *testing.T) {
	node := fakenode.TwoPartitions()
	p := node.At("t", 0)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		ask := func(req *kmsg.DeleteRecordsRequest) string {
			return formatDeleteRecords(t, kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, req))
		}
		for err, code := range map[error]int{
			raftgroup.ErrNotLeader: 6, raftgroup.ErrStopped: 6, raftgroup.ErrOffline: 56, partition.ErrDiskFull: 56, partition.ErrOutOfRange: 1,
		} {
			p.DeleteErr = err
			if got := ask(kafkatest.DeleteRecords(2, 1, 1)); got != fmt.Sprintf("t/0:%d@-1 t/1:0@1", code) {
				t.Errorf("%v: %s", err, got)
			}
		}
		h.WantNoLog()
		p.DeleteErr = fakenode.ErrDisk
		if got := ask(kafkatest.DeleteRecords(2, 1)) + ask(kafkatest.DeleteRecords(2, 1)); got != "t/0:56@-1t/0:56@-1" {
			t.Error(got)
		}
		h.WantLog("delete records failed", "topic=t", "partition=0", "offset=1", fakenode.ErrDisk.Error())
		p.DeleteErr, p.DeleteGate = nil, make(chan struct{})
		for timeout, want := range map[int32]time.Duration{3000: 3 * time.Second, 0: 10 * time.Second} {
			req := kafkatest.DeleteRecords(2, 1, 2)
			req.TimeoutMillis = timeout
			began := time.Now()
			if got, took := ask(req), time.Since(began); got != "t/0:7@-1 t/1:0@2" || took != want {
				t.Errorf("timeout %d: response = %s after %v, want only partition 0 to time out", timeout, got, took)
			}
		}
		p.SetStatus(func(s *partition.Status) { s.Ready = false })
		node.At("t", 1).SetStatus(func(s *partition.Status) { s.Offline = fakenode.ErrDisk })
		if got := ask(kafkatest.DeleteRecords(2, 1, 1)); got != "t/0:6@-1 t/1:56@-1" {
			t.Error(got)
		}
	})
}

// More slow partitions than ParallelMax still finish within the timeout.
func TestDeleteRecordsOfManyPartitions(t *testing.T) {
	const partitions = 2*request.ParallelMax + 1
	node := fakenode.New()
	node.AddTopic("t", partitions)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for i := range partitions {
			trimming := make(chan struct{})
			node.At("t", int32(i)).DeleteGate = trimming
			time.AfterFunc(time.Second, func() { close(trimming) })
		}
		began := time.Now()
		got := formatDeleteRecords(t, kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, kafkatest.DeleteRecords(2, make([]int64, partitions)...)))
		if n := strings.Count(got, ":0@0"); n != partitions || time.Since(began) > 3*time.Second {
			t.Errorf("%d partitions done after %v, want all within 3s", n, time.Since(began))
		}
	})
}

// DeleteRecords confirms leadership before it returns OFFSET_OUT_OF_RANGE, because a deposed leader
// lacks later records.
func TestDeleteRecordsConfirmsOutOfRange(t *testing.T) {
	node := fakenode.TwoPartitions()
	p := node.At("t", 0)
	p.ConfirmFunc = func(context.Context) error {
		p.Append(kafkatest.Plain(3, ""))
		return nil
	}
	node.At("t", 1).ConfirmFunc = func(context.Context) error { return raftgroup.ErrNotLeader }
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		if got := formatDeleteRecords(t, kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, kafkatest.DeleteRecords(2, 12, 12))); got != "t/0:0@12 t/1:6@-1" {
			t.Error(got)
		}
		if got := formatDeleteRecords(t, kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, kafkatest.DeleteRecords(2, 100))); got != "t/0:1@-1" {
			t.Error(got)
		}
		p.DeleteErr = raftgroup.ErrLeadershipLost
		if got := formatDeleteRecords(t, kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, kafkatest.DeleteRecords(2, 13))); got != "t/0:6@-1" {
			t.Error(got)
		}
	})
}
