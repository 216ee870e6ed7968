package admin_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestDescribeCluster(t *testing.T) {
	node := fakenode.New()
	node.AddBroker(8, "north")
	node.Down = map[int32]bool{8: true}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, x := range []struct {
			version int16
			kind    int8
			fenced  bool
			want    string
		}{
			{0, 2, true, "0 7"}, {1, 1, false, "0 7"}, {1, 2, false, "114"}, {1, 0, false, "115"},
			{2, 1, false, "0 7"}, {2, 1, true, "0 7 8-fenced"}, {2, 2, false, "114"}, {2, 3, false, "115"},
		} {
			req := kmsg.NewPtrDescribeClusterRequest()
			req.Version, req.EndpointType, req.IncludeFencedBrokers = x.version, x.kind, x.fenced
			req.IncludeClusterAuthorizedOperations = true
			resp := kafkatest.Ask[*kmsg.DescribeClusterResponse](c, req)
			got := fmt.Sprint(resp.ErrorCode)
			for _, b := range resp.Brokers {
				if got += fmt.Sprintf(" %d", b.NodeID); b.IsFenced {
					got += "-fenced"
				}
				if b.Host == "" || b.Port == 0 || (b.Rack == nil) != (b.NodeID == fakenode.ID) {
					t.Errorf("unexpected address or rack in %+v", b)
				}
			}
			if got != x.want || (resp.ErrorCode == 0) != (resp.ErrorMessage == nil) || resp.ClusterID != node.ClusterID() ||
				(resp.ClusterAuthorizedOperations == -1<<31) == (resp.ErrorCode == 0) || resp.ErrorCode == 0 && resp.ControllerID != fakenode.ID {
				t.Errorf("%+v: %s, %+v", x, got, resp)
			}
		}
	})
}

func TestDescribeLogDirs(t *testing.T) {
	node := fakenode.TwoPartitions()
	node.AddTopic("u", 1)
	node.Mu.Lock()
	node.PlaceTopic("elsewhere", [][]int32{{fakenode.ID}}, nil)
	node.Mu.Unlock()
	node.At("elsewhere", 0).SetStatus(func(s *partition.Status) { s.Offline = fakenode.ErrDisk })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(1); v <= 4; v++ {
			for want, topics := range map[string][]kmsg.DescribeLogDirsRequestTopic{
				"t/0:483 t/1:161 u/0:0": nil,
				"":                      {},
				"t/1:161 u/0:0":         {{Topic: "u", Partitions: []int32{3, 0, -1}}, {Topic: "t", Partitions: []int32{1, 1}}, {Topic: "x", Partitions: []int32{0}}, {Topic: "t", Partitions: []int32{1}}},
			} {
				req := kmsg.NewPtrDescribeLogDirsRequest()
				req.Version, req.Topics = v, topics
				resp := kafkatest.Ask[*kmsg.DescribeLogDirsResponse](c, req)
				dir := resp.Dirs[0]
				var got []string
				for _, topic := range dir.Topics {
					for _, p := range topic.Partitions {
						got = append(got, fmt.Sprintf("%s/%d:%d", topic.Topic, p.Partition, p.Size))
					}
				}
				if len(resp.Dirs) != 1 || dir.Dir != "/data" || strings.Join(got, " ") != want || v == 4 && (dir.TotalBytes != 9 || dir.UsableBytes != 5) {
					t.Errorf("v%d: %q, want %q: %+v", v, got, want, dir)
				}
			}
		}
	})
}

func TestAlterReplicaLogDirs(t *testing.T) {
	node := fakenode.ThreeNodes()
	node.At("t", 3).SetStatus(func(s *partition.Status) { s.Offline = fakenode.ErrDisk })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		type topics = []kmsg.AlterReplicaLogDirsRequestDirTopic
		for v := int16(1); v <= 2; v++ {
			req := &kmsg.AlterReplicaLogDirsRequest{Version: v, Dirs: []kmsg.AlterReplicaLogDirsRequestDir{
				{Dir: "/data/", Topics: topics{{Topic: "t", Partitions: []int32{0, 1, 2, 3, 5, -1}}, {Topic: "u", Partitions: []int32{0}}}},
				{Dir: "/other", Topics: topics{{Topic: "t", Partitions: []int32{4}}}},
			}}
			var got []string
			for _, topic := range kafkatest.Ask[*kmsg.AlterReplicaLogDirsResponse](c, req).Topics {
				for _, p := range topic.Partitions {
					got = append(got, fmt.Sprintf("%s/%d:%d", topic.Topic, p.Partition, p.ErrorCode))
				}
			}
			if want := "t/0:0 t/1:9 t/2:0 t/3:56 t/5:3 t/-1:3 u/0:3 t/4:57"; strings.Join(got, " ") != want {
				t.Errorf("v%d: %s, want %s", v, got, want)
			}
		}
	})
}

func TestListPartitionReassignments(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		req := kmsg.NewPtrListPartitionReassignmentsRequest()
		req.Topics = []kmsg.ListPartitionReassignmentsRequestTopic{{Topic: "t", Partitions: []int32{0}}}
		if resp := kafkatest.Ask[*kmsg.ListPartitionReassignmentsResponse](c, req); resp.ErrorCode != 0 || len(resp.Topics) > 0 {
			t.Errorf("%+v", resp)
		}
	})
}

// For any page size, the pages together contain each requested partition once, in order.
func TestDescribeTopicPartitions(t *testing.T) {
	node, all := fakenode.New(), []string(nil)
	rng := rand.New(rand.NewPCG(1, 2))
	for _, name := range []string{"b.b", "a", "b_a", "c", "B"} {
		partitions := 1 + rng.IntN(6)
		node.AddTopic(name, partitions)
		for i := range partitions {
			all = append(all, fmt.Sprintf("%s/%d", name, i))
		}
	}
	slices.Sort(all)
	node.At("a", 0).SetStatus(func(s *partition.Status) { s.Ready = false })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for limit := int32(-1); limit < 25; limit++ {
			for _, names := range [][]string{nil, {"c", "b.b", "x", "c"}} {
				want := all
				if names != nil {
					want = slices.DeleteFunc(slices.Clone(all), func(s string) bool { return s[0] != 'c' && !strings.HasPrefix(s, "b.b") })
					want = append(want, "x:3")
				}
				if got := describeAllPages(t, c, limit, names); !slices.Equal(got, want) {
					t.Errorf("limit %d, %q: %q, want %q", limit, names, got, want)
				}
			}
		}
		req := kmsg.NewPtrDescribeTopicPartitionsRequest()
		req.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: "a"}}
		req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: "a", Partition: -1}
		if resp := kafkatest.Ask[*kmsg.DescribeTopicPartitionsResponse](c, req); len(resp.Topics) != 1 || resp.Topics[0].ErrorCode != 42 {
			t.Errorf("negative cursor: response = %+v, want error 42", resp)
		}
	})
}

// describeAllPages follows the cursor to the last page.
func describeAllPages(t *testing.T, c *kafkatest.Client, limit int32, names []string) (got []string) {
	t.Helper()
	req := kmsg.NewPtrDescribeTopicPartitionsRequest()
	req.ResponsePartitionLimit = limit
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: name})
	}
	for range 100 {
		resp := kafkatest.Ask[*kmsg.DescribeTopicPartitionsResponse](c, req)
		partitions := 0
		for _, topic := range resp.Topics {
			partitions += len(topic.Partitions)
			if topic.ErrorCode != 0 {
				got = append(got, fmt.Sprintf("%s:%d", *topic.Topic, topic.ErrorCode))
			}
			for _, p := range topic.Partitions {
				name := fmt.Sprintf("%s/%d", *topic.Topic, p.Partition)
				got = append(got, name)
				leads := name != "a/0"
				if p.ErrorCode != 0 || (p.LeaderID == fakenode.ID) != leads || p.LeaderEpoch != 3 || len(p.Replicas) != 1 || len(p.ISR) != 1 ||
					p.EligibleLeaderReplicas == nil || p.LastKnownELR == nil || topic.TopicID != kafkatest.TopicID(*topic.Topic) {
					t.Errorf("unexpected partition %+v", p)
				}
			}
		}
		if partitions > max(1, int(limit)) {
			t.Errorf("page has %d partitions, want at most %d", partitions, limit)
		}
		if resp.NextCursor == nil {
			return got
		}
		req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: resp.NextCursor.Topic, Partition: resp.NextCursor.Partition}
	}
	t.Fatalf("limit %d: pagination does not end", limit)
	return nil
}
