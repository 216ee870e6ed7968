package admin_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A topic is created as requested, and the response reports its placement and configs.
func TestCreateTopicsInACluster(t *testing.T) {
	node := fakenode.ThreeNodes()
	servertest.Run(t, request.Config{NumPartitions: 2, StaticConfig: map[string]string{"min.insync.replicas": "2"}}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		minInSync := func(value string) []kmsg.CreateTopicsRequestTopicConfig {
			return []kmsg.CreateTopicsRequestTopicConfig{{Name: "min.insync.replicas", Value: &value}}
		}
		for i, x := range []struct {
			change      func(*kmsg.CreateTopicsRequestTopic)
			spec        request.NewTopic
			partitions  int32
			replication int16
			minInSync   string
		}{
			{func(r *kmsg.CreateTopicsRequestTopic) { r.NumPartitions, r.ReplicationFactor = -1, -1 },
				request.NewTopic{Partitions: 2, Replication: -1}, 2, 3, "2 4"},
			{func(r *kmsg.CreateTopicsRequestTopic) { r.NumPartitions, r.ReplicationFactor = 4, 2 },
				request.NewTopic{Partitions: 4, Replication: 2}, 4, 2, "2 4"},
			{func(r *kmsg.CreateTopicsRequestTopic) {
				r.NumPartitions, r.ReplicationFactor = -1, -1
				r.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Partition: 1, Replicas: []int32{9, 7}}, {Partition: 0, Replicas: []int32{8, 9}}}
			}, request.NewTopic{Partitions: 2, Replication: -1, Assignment: [][]int32{{8, 9}, {9, 7}}}, 2, 2, "2 4"},
			{func(r *kmsg.CreateTopicsRequestTopic) { r.Configs = minInSync("3") },
				request.NewTopic{Partitions: 2, Replication: 1, Settings: map[string]string{"min.insync.replicas": "3"}}, 2, 1, "3 1"},
			// equal to the broker's value, but kept as an override
			{func(r *kmsg.CreateTopicsRequestTopic) { r.Configs = minInSync(" 2 ") },
				request.NewTopic{Partitions: 2, Replication: 1, Settings: map[string]string{"min.insync.replicas": "2"}}, 2, 1, "2 1"},
		} {
			for _, validate := range []bool{true, false} {
				req := kafkatest.CreateTopics(7, x.change)
				req.ValidateOnly = validate
				name := fmt.Sprintf("topic-%d", i)
				req.Topics[0].Topic, x.spec.Name = name, name
				row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req).Topics[0]
				if row.ErrorCode != 0 || row.NumPartitions != x.partitions || row.ReplicationFactor != x.replication || (row.TopicID == [16]byte{}) != validate {
					t.Errorf("case %d: unexpected row %+v", i, row)
				}
				for _, config := range row.Configs {
					if got := fmt.Sprintf("%s %d", *config.Value, config.Source); config.Name == "min.insync.replicas" && got != x.minInSync {
						t.Errorf("case %d: unexpected min.insync.replicas value and source %s", i, got)
					}
				}
			}
			if got := node.Created[len(node.Created)-1]; !reflect.DeepEqual(got, x.spec) {
				t.Errorf("case %d: node received unexpected topic %+v", i, got)
			}
		}
		for _, value := range []string{"0", "-1", "x", "", "1.5", "2147483648", "99999999999"} {
			row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, kafkatest.CreateTopics(7, func(r *kmsg.CreateTopicsRequestTopic) { r.Configs = minInSync(value) })).Topics[0]
			if row.ErrorCode != 40 || row.ErrorMessage == nil {
				t.Errorf("min.insync.replicas=%q: row = %+v, want error 40", value, row)
			}
		}
		row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, kafkatest.CreateTopics(7, func(r *kmsg.CreateTopicsRequestTopic) {
			r.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "min.insync.replicas"}}
		})).Topics[0]
		if row.ErrorCode != 40 {
			t.Errorf("config without a value: row = %+v, want error 40", row)
		}
	})
}

func TestCreateTopicsEveryVersion(t *testing.T) {
	node := fakenode.New()
	servertest.Run(t, request.Config{NumPartitions: 3}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(0); v <= 7; v++ {
			req := kafkatest.CreateTopics(v, nil)
			name := req.Topics[0].Topic
			req.ValidateOnly = v >= 1
			row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req).Topics[0]
			if _, ok := node.Topics().ByName(name); ok != (v == 0) || row.ErrorCode != 0 {
				t.Errorf("v%d: validate only: row = %+v, created = %v; want no error and no topic from v1", v, row, ok)
			}
			if v == 0 {
				continue
			}
			req.ValidateOnly = false
			resp := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req)
			row = resp.Topics[0]
			topic, ok := node.Topics().ByName(name)
			if !ok || row.ErrorCode != 0 || row.Topic != name || row.ErrorMessage != nil || len(topic.Partitions) != 2 {
				t.Errorf("v%d: %+v", v, row)
			}
			if v >= 7 && row.TopicID != kafkatest.TopicID(name) {
				t.Errorf("v%d: wrong topic ID %x", v, row.TopicID)
			}
			if v >= 5 && (row.NumPartitions != 2 || row.ReplicationFactor != 1 || len(row.Configs) != len(settings.Topics()) ||
				row.Configs[0].Name != "cleanup.policy" || *row.Configs[0].Value != "delete" || row.Configs[0].Source != 5) {
				t.Errorf("v%d: %+v", v, row)
			}
			again := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req).Topics[0]
			if again.ErrorCode != 36 || !strings.Contains(*again.ErrorMessage, "already exists") {
				t.Errorf("v%d: second creation = %+v, want error 36", v, again)
			}
		}
	})
}

func TestCreateTopicsValidation(t *testing.T) {
	node := fakenode.New()
	node.AddBroker(8, "")
	node.AddBroker(9, "")
	servertest.Run(t, request.Config{NumPartitions: 3}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		config := func(name, value string) func(*kmsg.CreateTopicsRequestTopic) {
			return func(r *kmsg.CreateTopicsRequestTopic) {
				r.Configs = append(r.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
			}
		}
		assign := func(list ...[]int32) func(*kmsg.CreateTopicsRequestTopic) {
			return func(r *kmsg.CreateTopicsRequestTopic) {
				r.NumPartitions, r.ReplicationFactor = -1, -1
				for _, a := range list {
					r.ReplicaAssignment = append(r.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: a[0], Replicas: a[1:]})
				}
			}
		}
		size := func(partitions int32, replication int16) func(*kmsg.CreateTopicsRequestTopic) {
			return func(r *kmsg.CreateTopicsRequestTopic) { r.NumPartitions, r.ReplicationFactor = partitions, replication }
		}
		for i, x := range []struct {
			version int16
			change  func(*kmsg.CreateTopicsRequestTopic)
			code    int16
			text    string
			created int
		}{
			{4, size(-1, -1), 0, "", 3},
			{2, size(-1, -1), 0, "", 3}, // kafkajs
			{4, size(0, 1), 37, "at least 1", 0},
			{4, size(-2, 1), 37, "-2", 0},
			{4, size(1001, 1), 37, "", 0},
			{4, size(1, 3), 0, "", 1},
			{4, size(1, 4), 38, "", 0},
			{4, size(1, -2), 38, "-2", 0},
			{4, size(1, 0), 38, "0", 0},
			{4, func(r *kmsg.CreateTopicsRequestTopic) { r.Topic = "a b" }, 17, "invalid topic name", 0},
			{4, assign([]int32{1, 7}, []int32{0, 7}), 0, "", 2},
			{0, assign([]int32{0, 7}), 0, "", 1},
			{4, assign([]int32{0, 6}), 39, "broker 6", 0},
			{4, assign([]int32{0}), 39, "no replicas", 0},
			{4, assign([]int32{0, 7, 8, 9, 7}), 39, "broker 7 more than once", 0},
			{4, assign([]int32{0, 7, 7}), 39, "broker 7 more than once", 0},
			{4, assign([]int32{0, 7, 8}, []int32{1, 8}), 39, "", 0},
			{4, assign([]int32{1, 8, 7}, []int32{0, 7, 9}), 0, "", 2},
			{4, assign([]int32{0, 7}, []int32{0, 7}), 39, "once", 0},
			{4, assign([]int32{0, 7}, []int32{2, 7}), 39, "from 0 to 1", 0},
			{4, assign([]int32{-1, 7}), 39, "-1", 0},
			{4, func(r *kmsg.CreateTopicsRequestTopic) { assign([]int32{0, 7})(r); r.NumPartitions = 1 }, 42, "must be -1", 0},
			{4, config("retention.ms", "604800000"), 0, "", 2},
			{4, config("retention.ms", " 604800000 "), 0, "", 2},
			{4, config("retention.ms", "1"), 0, "", 2},
			{4, config("cleanup.policy", "compress"), 40, "compress", 0},
			{4, config("cleanup.policy", "delete"), 0, "", 2},
			{4, config("min.cleanable.dirty.ratio", "0.50"), 0, "", 2},
			{4, config("preallocate", "FALSE"), 0, "", 2},
			{4, config("preallocate", "yes"), 40, "preallocate", 0},
			{4, config("unclean.leader.election.enable", "true"), 40, "unclean", 0},
			{4, config("no.such.setting", "x"), 40, "unknown setting no.such.setting", 0},
			{4, func(r *kmsg.CreateTopicsRequestTopic) {
				r.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.ms"}}
			}, 40, "no value", 0},
		} {
			req := kafkatest.CreateTopics(x.version, x.change)
			if req.Topics[0].Topic != "a b" {
				req.Topics[0].Topic = fmt.Sprintf("topic-%d", i)
			}
			row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req).Topics[0]
			text := ""
			if row.ErrorMessage != nil {
				text = *row.ErrorMessage
			}
			created := 0
			if topic, ok := node.Topics().ByName(req.Topics[0].Topic); ok {
				created = len(topic.Partitions)
			}
			if row.ErrorCode != x.code || !strings.Contains(text, x.text) || created != x.created || x.code != 0 && x.version > 0 && text == "" {
				t.Errorf("case %d: error %d %q, %d partitions; want %d %q, %d", i, row.ErrorCode, text, created, x.code, x.text, x.created)
			}
		}
		// Topics fail independently. A duplicate name is rejected in one row and not created.
		req := kafkatest.CreateTopics(7, nil)
		for _, name := range []string{"twice", "good", "twice", "b@d", "twice"} {
			topic := req.Topics[0]
			topic.Topic = name
			req.Topics = append(req.Topics, topic)
		}
		req.Topics = req.Topics[1:]
		var got []string
		for _, row := range kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req).Topics {
			got = append(got, fmt.Sprintf("%s:%d", row.Topic, row.ErrorCode))
		}
		if strings.Join(got, " ") != "twice:42 good:0 b@d:17" {
			t.Errorf("rows = %v, want twice:42 good:0 b@d:17", got)
		}
	})
}

func TestCreateTopicsMapsNodeErrors(t *testing.T) {
	node := fakenode.New()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for err, code := range map[error]int16{raftgroup.ErrNotLeader: 41, metadata.ErrInvalidPartitions: 37} {
			node.CreateErr = err
			if row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, kafkatest.CreateTopics(7, nil)).Topics[0]; row.ErrorCode != code || *row.ErrorMessage != err.Error() {
				t.Errorf("%v: %+v", err, row)
			}
		}
		node.CreateErr = fakenode.ErrDisk
		if row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, kafkatest.CreateTopics(7, nil)).Topics[0]; row.ErrorCode != -1 || !strings.HasSuffix(*row.ErrorMessage, "See the broker's log.") {
			t.Errorf("internal error: %+v", row)
		}
		h.WantLog("request failed", "UNKNOWN_SERVER_ERROR", fakenode.ErrDisk.Error())
		node.CreateErr, node.CreateGate = nil, make(chan struct{})
		for timeout, want := range map[int32]time.Duration{5000: 5 * time.Second, 0: 10 * time.Second, -1: 10 * time.Second} {
			req := kafkatest.CreateTopics(7, nil)
			req.TimeoutMillis = timeout
			began := time.Now()
			row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req).Topics[0]
			if took := time.Since(began); row.ErrorCode != 7 || took != want {
				t.Errorf("timeout %d: row = %+v after %v, want error 7 at the timeout", timeout, row, took)
			}
		}
	})
}

// invalidCreations are faults that CreateTopics finds in a new topic.
var invalidCreations = map[string]func(*kmsg.CreateTopicsRequestTopic){
	"partitions":  func(r *kmsg.CreateTopicsRequestTopic) { r.NumPartitions = 0 },
	"replication": func(r *kmsg.CreateTopicsRequestTopic) { r.ReplicationFactor = 0 },
	"config": func(r *kmsg.CreateTopicsRequestTopic) {
		r.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "cleanup.policy", Value: new("compress")}}
	},
	"assignment": func(r *kmsg.CreateTopicsRequestTopic) {
		r.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Partition: 5}}
	},
}

func TestExistingTopicIsReportedBeforeOtherFaults(t *testing.T) {
	for fault, change := range invalidCreations {
		node := fakenode.New()
		node.AddTopic("t", 1)
		node.AddTopic(metadata.OffsetsTopic, 1)
		deleted := node.AddTopic("deleted", 1)
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			create := func(name string, validateOnly bool) int16 {
				req := kafkatest.CreateTopics(7, change)
				req.Topics[0].Topic, req.ValidateOnly = name, validateOnly
				return kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req).Topics[0].ErrorCode
			}
			got := []int16{create("t", false), create("t", true), create(metadata.OffsetsTopic, false)}
			// Another node has created or deleted the topic, and this one has not applied that yet.
			node.RefreshFunc = func() error { node.AddTopic("created", 1); return nil }
			got = append(got, create("created", false))
			node.RefreshFunc = func() error { return node.DeleteTopic(t.Context(), deleted) }
			if code := create("deleted", false); code == 36 || code == 0 {
				t.Errorf("%s of a deleted topic: code = %d, want that of the fault", fault, code)
			}
			node.RefreshFunc = func() error { return raftgroup.ErrNotLeader }
			got = append(got, create("unconfirmed", false))
			if want := []int16{36, 36, 36, 36, 7}; !reflect.DeepEqual(got, want) {
				t.Errorf("%s: codes = %v, want %v", fault, got, want)
			}
		})
	}
}

func TestFirstOfCollidingNamesIsCreated(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, validateOnly := range []bool{true, false} {
			req := createRequest(7, 1, "a.b", "a_b")
			req.ValidateOnly = validateOnly
			if rows := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, req).Topics; rows[0].ErrorCode != 0 || rows[1].ErrorCode != 17 {
				t.Errorf("validate only %t: codes = %d %d, want 0 17", validateOnly, rows[0].ErrorCode, rows[1].ErrorCode)
			}
		}
	})
}
