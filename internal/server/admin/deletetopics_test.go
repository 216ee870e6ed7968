package admin_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// formatDeleteTopics formats each topic with its error code.
func formatDeleteTopics(t *testing.T, resp *kmsg.DeleteTopicsResponse) string {
	t.Helper()
	var s []string
	for _, row := range resp.Topics {
		name := "null"
		if row.Topic != nil {
			name = *row.Topic
		}
		s = append(s, fmt.Sprintf("%s:%d", name, row.ErrorCode))
		if known := row.ErrorCode == 0; resp.Version >= 6 && known && row.TopicID != kafkatest.TopicID(name) || (row.ErrorMessage == nil) != (known || resp.Version < 5) {
			t.Errorf("v%d: %+v", resp.Version, row)
		}
	}
	if resp.ThrottleMillis != 0 {
		t.Errorf("v%d: throttle time = %d ms, want 0", resp.Version, resp.ThrottleMillis)
	}
	return strings.Join(s, " ")
}

func TestDeleteTopicsEveryVersion(t *testing.T) {
	for v := int16(0); v <= 6; v++ {
		node := fakenode.New()
		for _, name := range []string{"a", "b", "c"} {
			node.AddTopic(name, 2)
		}
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			ask := func(names ...string) string {
				return formatDeleteTopics(t, kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, kafkatest.DeleteTopics(v, names...)))
			}
			for _, x := range [][2]string{
				{ask(), ""},
				{ask("c", "missing", "a", "a b"), "c:0 missing:3 a:0 a b:3"},
				{ask("a"), "a:3"},
				{ask("b", "a", "b", "b"), "b:42 a:3"},
				{ask("b"), "b:0"},
			} {
				if x[0] != x[1] {
					t.Errorf("v%d: %q, want %q", v, x[0], x[1])
				}
			}
			if left := node.Topics().All(); len(left) > 0 || len(node.Partitions) > 0 {
				t.Errorf("v%d: %d topics and %d partitions left, want none", v, len(left), len(node.Partitions))
			}
		})
	}
}

func TestDeleteTopicsByID(t *testing.T) {
	node := fakenode.New()
	for _, name := range []string{"a", "b", "c", "d"} {
		node.AddTopic(name, 1)
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, x := range []struct {
			names []string
			want  string
		}{
			{[]string{"#a"}, "a:0"},
			{[]string{"#a"}, "null:100"},
			{[]string{"#a", "#a", "#x"}, "null:42 null:100"},
			{[]string{"#b", "#c", "#b"}, "b:42 c:0"},
			{[]string{"#b", "b"}, "b:42"}, // the same topic
			{[]string{"d", "#b", "#d"}, "d:42 b:0"},
		} {
			resp := kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, kafkatest.DeleteTopics(6, x.names...))
			got := ""
			for _, row := range resp.Topics {
				name := "null"
				if row.Topic != nil {
					name = *row.Topic
				}
				got += fmt.Sprintf(" %s:%d", name, row.ErrorCode)
			}
			if strings.TrimSpace(got) != x.want {
				t.Errorf("%v: %s, want %s", x.names, got, x.want)
			}
		}
		both, neither := kafkatest.DeleteTopics(6, "d"), kafkatest.DeleteTopics(6, "d")
		both.Topics[0].TopicID = kafkatest.TopicID("d")
		neither.Topics[0].Topic = nil
		for _, req := range []*kmsg.DeleteTopicsRequest{both, neither} {
			row := kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, req).Topics[0]
			if row.ErrorCode != 42 || (row.Topic == nil) != (req == neither) || row.TopicID != req.Topics[0].TopicID {
				t.Errorf("%+v", row)
			}
		}
		if _, ok := node.Topics().ByName("d"); !ok {
			t.Error("topic d was deleted by an invalid request")
		}
	})
}

// A failing or slow topic does not affect the others.
func TestDeleteTopicsMapsNodeErrors(t *testing.T) {
	node := fakenode.New()
	for _, name := range []string{"a", "slow", "b"} {
		node.AddTopic(name, 1)
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for err, want := range map[error]string{
			raftgroup.ErrNotLeader: "41 not the leader",
			raftgroup.ErrStopped:   "7 partition is stopped; the topic may still be deleted",
			context.Canceled:       "7 broker is shutting down; the topic may still be deleted",
			fakenode.ErrDisk:       "-1 The server experienced an unexpected error",

			fmt.Errorf("%w: a", metadata.ErrUnknownTopic):                 "3 unknown topic: a",
			fmt.Errorf("%w: %w", partition.ErrDiskFull, fakenode.ErrDisk): "56 disk is full",
		} {
			node.DeleteErr = err
			row := kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, kafkatest.DeleteTopics(6, "a")).Topics[0]
			if !strings.HasPrefix(fmt.Sprint(row.ErrorCode, " ", *row.ErrorMessage), want) || *row.Topic != "a" {
				t.Errorf("%v: %+v", err, row)
			}
			row = kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, kafkatest.DeleteTopics(6, "#a")).Topics[0]
			if errors.Is(err, metadata.ErrUnknownTopic) != (row.ErrorCode == 100 && row.Topic == nil && row.TopicID == kafkatest.TopicID("a")) {
				t.Errorf("%v, by ID: row = %+v, want error 100 for ErrUnknownTopic only", err, row)
			}
			if errors.Is(err, fakenode.ErrDisk) {
				h.WantLog("request failed", err.Error())
			}
		}
		node.DeleteErr, node.DeleteGates = nil, map[string]chan struct{}{"slow": make(chan struct{})}
		for timeout, want := range map[int32]time.Duration{3000: 3 * time.Second, 0: 10 * time.Second, -1: 10 * time.Second, 1<<31 - 1: request.ChangeTimeoutMax} {
			req := kafkatest.DeleteTopics(6, "slow", "missing")
			if timeout == 3000 {
				req = kafkatest.DeleteTopics(6, "a", "slow", "missing", "b")
			}
			req.TimeoutMillis = timeout
			began := time.Now()
			got := formatDeleteTopics(t, kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, req))
			if took := time.Since(began); took != want || got != "slow:7 missing:3" && got != "a:0 slow:7 missing:3 b:0" {
				t.Errorf("timeout %d: response = %s after %v, want only slow to time out", timeout, got, took)
			}
		}
		if left := node.Topics().All(); len(left) != 1 {
			t.Errorf("%d topics left, want 1", len(left))
		}
	})
}

// Neither a deletion nor its retry reports the topic as deleted while a node may accept writes to
// it.
func TestDeleteTopicsWaitsForTheFence(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, step := range []struct {
			fence error
			want  string
		}{{context.DeadlineExceeded, "t:7"}, {context.DeadlineExceeded, "t:7"}, {nil, "t:3"}} {
			h.Node.Mu.Lock()
			h.Node.FenceErr = step.fence
			h.Node.Mu.Unlock()
			if got := formatDeleteTopics(t, kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, kafkatest.DeleteTopics(6, "t"))); got != step.want {
				t.Errorf("fence error %v: %s, want %s", step.fence, got, step.want)
			}
		}
	})
}
