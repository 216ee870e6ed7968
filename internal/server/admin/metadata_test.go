package admin_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/admin"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestMetadata(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("b", 1)
	node.AddTopic("a", 2)
	node.At("a", 1).SetStatus(func(s *partition.Status) { s.Ready = false })
	delete(node.Partitions, fakenode.Key{Topic: kafkatest.TopicID("b"), Index: 0})
	servertest.Run(t, request.Config{NoAutoCreateTopics: true}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(0); v <= 13; v++ {
			ask := func(req *kmsg.MetadataRequest) string {
				t.Helper()
				return servertest.FormatMetadata(t, kafkatest.Ask[*kmsg.MetadataResponse](c, req))
			}
			epoch := func(s string) string {
				if v < 7 {
					return strings.NewReplacer("/3", "/-1", "/1", "/-1").Replace(s)
				}
				return s
			}
			all := kafkatest.Metadata(v)
			all.Topics = nil
			a, b := epoch("a:0 0@7/3 5@-1/3"), epoch("b:0 5@-1/1")
			none := ""
			if v == 0 {
				none = a + ", " + b
			}
			bad := kafkatest.Metadata(v, "b", "x", "b", "a b", "", "a", "x")
			bad.AllowAutoTopicCreation = true
			for name, x := range map[string][2]string{
				"all":  {ask(all), a + ", " + b},
				"none": {ask(kafkatest.Metadata(v)), none},
				"some": {ask(bad), b + ", x:3, a b:17, :17, " + a},
			} {
				if x[0] != x[1] {
					t.Errorf("v%d %s: %q, want %q", v, name, x[0], x[1])
				}
			}
			if v < 10 {
				continue
			}
			ids := kafkatest.Metadata(v, "null", "null", "null", "null")
			ids.Topics[0].TopicID, ids.Topics[1].TopicID, ids.Topics[2].TopicID = kafkatest.TopicID("a"), kafkatest.TopicID("u"), kafkatest.TopicID("a")
			want := a + ", null:100, null:100"
			if v < 12 {
				want = ":42, :42, :42"
			}
			if got := ask(ids); got != want {
				t.Errorf("v%d by ID: %q, want %q", v, got, want)
			}
		}
	})
}

func TestDeletedTopicWithKeysIsNotCreatedAutomatically(t *testing.T) {
	node := fakenode.New()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		finalize(t, h)
		createAndDelete := func(name, by string) {
			node.Mu.Lock()
			defer node.Mu.Unlock()
			id := kafkatest.TopicID("deleted " + name)
			node.Apply(&metadata.CreateTopic{Name: name, ID: id, Partitions: [][]int32{{fakenode.ID}}, Settings: metadata.Settings{"dedup.by": by}})
			node.Apply(&metadata.DeleteTopic{Name: name, ID: id})
		}
		createAndDelete("payments", "header")
		createAndDelete("logs", "none")

		for name, want := range map[string]string{"payments": "payments:3", "logs": "logs:0 0@7/-1"} {
			if got := servertest.FormatMetadata(t, kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(3, name))); got != want {
				t.Errorf("response = %q, want %q", got, want)
			}
		}
	})
}

func TestAutoCreate(t *testing.T) {
	node := fakenode.New()
	servertest.Run(t, request.Config{NumPartitions: 3}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		ask := func(v int16, allow bool, name string) string {
			req := kafkatest.Metadata(v, name)
			req.AllowAutoTopicCreation = allow
			return servertest.FormatMetadata(t, kafkatest.Ask[*kmsg.MetadataResponse](c, req))
		}
		for _, x := range [][2]string{
			{ask(9, false, "not-allowed"), "not-allowed:3"},
			{ask(9, true, "new"), "new:0 0@7/3 0@7/3 0@7/3"},
			{ask(9, true, "new"), "new:0 0@7/3 0@7/3 0@7/3"},
			{ask(3, false, "old-client"), "old-client:0 0@7/-1 0@7/-1 0@7/-1"},
			{ask(9, true, "bad name"), "bad name:17"},
			{ask(9, true, strings.Repeat("x", 250)), strings.Repeat("x", 250) + ":17"},
			{ask(9, true, "new_er"), "new_er:0 0@7/3 0@7/3 0@7/3"},
			{ask(9, true, "new.er"), "new.er:17"}, // collides with new_er
		} {
			if x[0] != x[1] {
				t.Errorf("response = %q, want %q", x[0], x[1])
			}
		}
		var created []string
		for _, topic := range node.Created {
			if created = append(created, topic.Name); topic.Partitions != 3 || topic.Replication != -1 || topic.Assignment != nil || len(topic.Settings) > 0 {
				t.Errorf("created topic = %+v, want 3 partitions and defaults", topic)
			}
		}
		if got := strings.Join(created, " "); got != "new old-client new_er" {
			t.Errorf("created topics = %s, want new old-client new_er", got)
		}
		for err, code := range map[error]int{
			raftgroup.ErrNotLeader: 5, raftgroup.ErrStopped: 5, context.DeadlineExceeded: 5, metadata.ErrTopicExists: 5, fakenode.ErrDisk: 5,
			metadata.ErrInvalidPartitions: 37, metadata.ErrInvalidReplication: 38,
		} {
			node.CreateErr = err
			if got := ask(9, true, "x"); got != fmt.Sprintf("x:%d", code) {
				t.Errorf("%v: %s", err, got)
			}
		}
		// Creation times out with a retriable error.
		node.CreateErr, node.CreateGate = nil, make(chan struct{})
		began := time.Now()
		if got := ask(9, true, "slow"); got != "slow:5" || time.Since(began) != 10*time.Second {
			t.Errorf("slow creation = %s after %v, want slow:5 after 10s", got, time.Since(began))
		}
		close(node.CreateGate)
		if got := ask(9, true, "slow"); !strings.HasPrefix(got, "slow:0") {
			t.Error(got)
		}
	})
}

// Any node describes all partitions, wherever their replicas are.
func TestMetadataOfACluster(t *testing.T) {
	node := fakenode.ThreeNodes()
	node.At("t", 2).State.Offline = raftgroup.ErrOffline
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(0); v <= 13; v++ {
			resp := kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(v, "t"))
			var got []string
			for _, b := range resp.Brokers {
				rack := ""
				if b.Rack != nil {
					rack = *b.Rack
				}
				got = append(got, fmt.Sprintf("%d=%s:%d/%d", b.NodeID, b.Host, b.Port, len(rack)))
			}
			racks := [3]int{2, 0, 255}
			if v == 0 {
				racks = [3]int{}
			}
			if want := fmt.Sprintf("7=broker.example:9092/%d 8=broker8.example:9008/%d 9=broker9.example:9009/%d", racks[0], racks[1], racks[2]); strings.Join(got, " ") != want {
				t.Errorf("v%d: unexpected brokers %v", v, got)
			}
			got = nil
			for _, p := range resp.Topics[0].Partitions {
				got = append(got, fmt.Sprintf("%d@%d/%d%v%v%v", p.ErrorCode, p.Leader, p.LeaderEpoch, p.Replicas, p.ISR, p.OfflineReplicas))
			}
			want := "0@7/3[7 8 9][7 9][] 0@8/5[8][8][] 0@9/6[9 7 8][8 9][7] 5@-1/4[7 8 9][7 8 9][] 0@7/2[8 7 9][7][]"
			if v < 7 {
				want = strings.NewReplacer("/3", "/-1", "/5", "/-1", "/6", "/-1", "/4", "/-1", "/2", "/-1").Replace(want)
			}
			if v < 5 {
				want = strings.Replace(want, "[8 9][7]", "[8 9][]", 1)
			}
			if strings.Join(got, " ") != want {
				t.Errorf("v%d: %v\nwant %s", v, got, want)
			}
		}
	})
}

func TestMetadataOmitsDownBrokers(t *testing.T) {
	for name, test := range map[string]struct {
		down   map[int32]bool
		leader int32
		want   string // brokers and offline replicas
	}{
		"all up":                        {nil, 8, "[7 8 9] []"},
		"one down":                      {map[int32]bool{9: true}, 8, "[7 8] [9]"},
		"one down but still the leader": {map[int32]bool{9: true}, 9, "[7 8 9] []"},
		"no majority":                   {map[int32]bool{8: true, 9: true}, -1, "[7 8 9] [8 9]"},
	} {
		node := fakenode.New()
		node.AddBroker(8, "")
		node.AddBroker(9, "")
		node.PlaceTopic("t", [][]int32{{7, 8, 9}}, nil)
		node.SetLeader("t", 0, test.leader, 4)
		node.Down = test.down
		servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
			<-time.After(admin.UnlistAfter - request.Tick/2)
			if early := kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(9, "t")).Brokers; len(early) != 3 {
				t.Errorf("%s: brokers before unlistAfter = %+v, want all 3", name, early)
			}
			<-time.After(request.Tick)
			var got []int32
			a := kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(9, "t"))
			for _, b := range a.Brokers {
				got = append(got, b.NodeID)
			}
			if got := fmt.Sprint(got, a.Topics[0].Partitions[0].OfflineReplicas); got != test.want {
				t.Errorf("%s: %v, want %s", name, got, test.want)
			}
		})
	}
}
