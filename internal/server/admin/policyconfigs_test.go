package admin_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// The response to a change is written as its error code and message. A described config is written
// as its value, followed by SOURCE:NAME=VALUE for each synonym. The sources are Kafka's: 1 is the
// topic, 2 the broker, 3 the cluster, 4 a static setting, 5 the default and 8 the group. A |
// separates the assignments of one change.

const ofGroup = kmsg.ConfigResourceTypeGroupConfig

var (
	opSet, opDelete      = new(kmsg.IncrementalAlterConfigOpSet), new(kmsg.IncrementalAlterConfigOpDelete)
	opAppend, opSubtract = new(kmsg.IncrementalAlterConfigOpAppend), new(kmsg.IncrementalAlterConfigOpSubtract)
)

// configStep is a change, the start of its response, and the start of what formatConfig then
// returns for its first config.
type configStep struct {
	on                configResource
	op                *kmsg.IncrementalAlterConfigOp // nil for AlterConfigs
	change            string
	response, becomes string
}

func runConfigSteps(t *testing.T, c *kafkatest.Client, steps []configStep) {
	t.Helper()
	for _, s := range steps {
		if got := alter(c, s.on, s.op, false, strings.Split(s.change, "|")...); !strings.HasPrefix(got, s.response) {
			t.Errorf("%v %q: response %q, want %q", s.on, s.change, got, s.response)
		}
		name, _, _ := strings.Cut(s.change, "=")
		row := &kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, describeRequest(4, s.on)).Resources[0]
		if got := formatConfig(row, name); !strings.HasPrefix(got, s.becomes) {
			t.Errorf("%v %q: described as %q, want %q", s.on, s.change, got, s.becomes)
		}
	}
}

func finalize(t *testing.T, h *servertest.Harness) {
	t.Helper()
	if err := h.Node.Finalize(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
}

func TestCompactionConfigs(t *testing.T) {
	offsets := configResource{ofTopic, "__consumer_offsets"}
	orders, other := configResource{ofTopic, "orders"}, configResource{ofTopic, "other"}
	self, all := configResource{ofBroker, "7"}, configResource{ofBroker, ""}
	node := fakenode.New()
	node.AddTopic("orders", 1)
	node.AddTopic("other", 1)
	node.Mu.Lock()
	node.PlaceTopic("__consumer_offsets", [][]int32{{fakenode.ID}}, metadata.Settings{"retention.ms": "-1", "retention.bytes": "-1"})
	node.Mu.Unlock()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		runConfigSteps(t, c, []configStep{
			{orders, opSet, "delete.retention.ms=5", "0", "5 1:delete.retention.ms=5 5:log.cleaner.delete.retention.ms=86400000"},
		})
		finalize(t, h)
		const conflict = "40 max.compaction.lag.ms (%d) must be at least min.compaction.lag.ms (%d)"
		runConfigSteps(t, c, []configStep{
			{orders, opSet, "cleanup.policy= compact , delete,compact", "0", "compact,delete 1:cleanup.policy=compact,delete 5:log.cleanup.policy=delete"},
			{orders, opSubtract, "cleanup.policy=compact", "0", "delete 1:"},
			{orders, opAppend, "cleanup.policy=compact", "0", "delete,compact 1:"},
			{orders, opSubtract, "cleanup.policy=delete, compact", "0", " 1:cleanup.policy= 5:"},
			{orders, opAppend, "cleanup.policy=compact", "0", "compact 1:"},
			{orders, opAppend, "cleanup.policy=Delete", "40 cleanup.policy=compact,Delete: must be a list", "compact 1:"},
			{orders, opSet, "cleanup.policy=delete,", "40", "compact 1:"},
			{orders, opSet, "min.cleanable.dirty.ratio=.010", "0", "0.01 1:"},
			{orders, opSet, "min.cleanable.dirty.ratio=1", "0", "1.0 1:"},
			{orders, opSet, "min.cleanable.dirty.ratio=0.0001", "0", "1.0E-4 1:"},
			{orders, opSet, "min.cleanable.dirty.ratio=1.1", "40", "1.0E-4 1:"},

			{all, opSet, "log.cleanup.policy=compact", "0", "compact 3:"},
			{other, opAppend, "cleanup.policy=compact", "0", "compact 1:cleanup.policy=compact 3:log.cleanup.policy=compact 5:"},
			{offsets, opSet, "cleanup.policy=compact", "0", "compact 1:"},
			{offsets, opSet, "cleanup.policy=", "40 cleanup.policy of __consumer_offsets must not be empty", "compact 1:"},
			{offsets, nil, "cleanup.policy=compact", "0", "compact 1:"},
			{offsets, opDelete, "retention.ms=", "40 retention.ms of __consumer_offsets must be -1", "-1 1:"},
		})
		h.WantLog(keptLog, "retention.bytes=-1, retention.ms=-1")
		runConfigSteps(t, c, []configStep{
			{orders, opSet, "min.compaction.lag.ms=10|max.compaction.lag.ms=9", fmt.Sprintf(conflict, 9, 10), "0 5:"},
			{orders, opSet, "min.compaction.lag.ms=10|max.compaction.lag.ms=10", "0", "10 1:"},
			{orders, opSet, "min.compaction.lag.ms=11", fmt.Sprintf(conflict, 10, 11), "10 1:"},
			{all, opSet, "log.cleaner.min.compaction.lag.ms=20", "0", "20 3:"},
			{orders, opDelete, "min.compaction.lag.ms=", fmt.Sprintf(conflict, 10, 20), "10 1:"},
			{self, opSet, "log.cleaner.max.compaction.lag.ms=19", fmt.Sprintf(conflict, 19, 20), "9223372036854775807 5:"},
			{all, opSet, "log.cleaner.max.compaction.lag.ms=19", fmt.Sprintf(conflict, 19, 20), "missing"},
		})
		create := kmsg.NewPtrCreateTopicsRequest()
		create.Version, create.Topics = 7, []kmsg.CreateTopicsRequestTopic{{
			Topic: "new", NumPartitions: 1, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "max.compaction.lag.ms", Value: new("19")}},
		}}
		if row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, create).Topics[0]; row.ErrorCode != 40 {
			t.Errorf("new topic whose maximum lag is below the broker's minimum: code %d, want 40", row.ErrorCode)
		}
	})
}

func TestGroupConfigs(t *testing.T) {
	g := configResource{ofGroup, "billing"}
	node := fakenode.New()
	node.AddTopic("orders", 1)
	config := request.Config{StaticConfig: map[string]string{"group.consumer.min.session.timeout.ms": "6000", "group.consumer.heartbeat.interval.ms": "7000"}}
	servertest.Run(t, config, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		list := func(version int16, kinds ...int8) string {
			resp := kafkatest.Ask[*kmsg.ListConfigResourcesResponse](c, &kmsg.ListConfigResourcesRequest{Version: version, ResourceTypes: kinds})
			text := fmt.Sprint(resp.ErrorCode)
			for _, r := range resp.ConfigResources {
				text += fmt.Sprintf(" %d:%s", r.Type, r.Name)
			}
			return text
		}
		const session, heartbeat = "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"
		finalize(t, h)
		runConfigSteps(t, c, []configStep{
			{g, opSet, session + "=50000", "0", "50000 8:" + session + "=50000 5:group." + session + "=45000"},
			{g, opSet, session + "=60001", "40 " + session + " (60001) must be from group.consumer.min.session.timeout.ms (6000) to", "50000 8:"},
			{g, opSet, session + "=7000", "40 " + heartbeat + " (7000) must be less than", "50000 8:"},
			{g, opSet, session + "=7000|" + heartbeat + "=5000", "0", "7000 8:"},
			{g, opDelete, heartbeat + "=", "40 " + heartbeat + " (7000) must be less than", "5000 8:" + heartbeat + "=5000 4:group." + heartbeat + "=7000 5:"},
			{g, opAppend, session + "=1", "40 " + session + " is not a list", "7000 8:"},
			{g, opSet, session + "=soon", "40 " + session + "=soon: must be an integer", "7000 8:"},
			{g, opSet, "streams.num.standby.replicas=1", "40 streams.num.standby.replicas cannot be set: the Kafka Streams", "missing"},
			{g, opSet, "consumer.session.ms=1", "40 unknown setting consumer.session.ms: did you mean " + session, "missing"},
			{configResource{ofGroup, "other"}, opDelete, session + "=", "0", "45000 5:"},
			{configResource{ofGroup, ""}, opSet, session + "=50000", "42 group ID is empty", "missing"},
			{configResource{ofGroup, "\xff"}, opSet, session + "=50000", "42", "45000 5:"},
			{configResource{ofGroup, strings.Repeat("g", 1025)}, opSet, session + "=50000", "42", "45000 5:"},
		})
		for want, got := range map[string]string{
			"0 32:billing 4:7 2:orders": list(1),
			"0 32:billing":              list(1, 32, 16, 32),
			"0":                         list(0),
			"35":                        list(1, 2, 3),
		} {
			if got != want {
				t.Errorf("ListConfigResources = %q, want %q", got, want)
			}
		}
		runConfigSteps(t, c, []configStep{
			{g, nil, heartbeat + "=8000", "0", "8000 8:"},
			{g, opDelete, heartbeat + "=", "0", "7000 4:"},
		})
		if got := list(1, 32); got != "0" {
			t.Errorf("after its last config was deleted, ListConfigResources = %q, want no group", got)
		}
	})
}

func TestIdempotencyKeyConfigs(t *testing.T) {
	orders, other := configResource{ofTopic, "orders"}, configResource{ofTopic, "other"}
	self, all := configResource{ofBroker, "7"}, configResource{ofBroker, ""}
	node := fakenode.New()
	node.AddTopic("orders", 1)
	node.AddTopic("other", 1)
	node.AddTopic("__consumer_offsets", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		runConfigSteps(t, c, []configStep{
			{orders, opSet, "dedup.by=none", "0", "none 1:"},
			{orders, opSet, "dedup.header=LogAppendTime", "0", "LogAppendTime 1:"},
		})
		finalize(t, h)
		const (
			own       = "dedup.by=%s would drop updates under cleanup.policy=%s: a compacted topic allows only dedup.by=header"
			inherited = "dedup.by=key would drop updates under the broker default log.cleanup.policy=compact"
			windows   = "40 dedup.window.min.ms (120000) must be at most dedup.window.ms (60000)"
		)
		runConfigSteps(t, c, []configStep{
			{orders, opSet, "dedup.by=Header", "40 dedup.by=Header: must be one of none, header, key, content", "none 1:"},
			{orders, opSet, "dedup.header=", "40 dedup.header=: must be 1 to 255 printable", "LogAppendTime 1:"},
			{orders, opSet, "dedup.header=a\x1b[2J", "40", "LogAppendTime 1:"},
			{orders, opSet, "dedup.header=" + strings.Repeat("h", 256), "40", "LogAppendTime 1:"},
			{orders, opSet, "dedup.keys.max=0", "40", "-1 5:"},
			{orders, opSet, "dedup.window.ms=59999", "40", "2592000000 5:"},
			{orders, opSet, "dedup.window.ms=2592000001", "40", "2592000000 5:"},
			{orders, opSet, "dedup.memory.bytes=2000000", "40 unknown setting", "missing"},
			{all, opSet, "dedup.by=key", "40 unknown setting", "missing"},
			{configResource{ofTopic, "__consumer_offsets"}, opSet, "dedup.by=header", "40 dedup.by of __consumer_offsets must be none", "none 5:"},

			{orders, opSet, "dedup.window.ms=60000", "0", "60000 1:"}, // caps the default minimum
			{orders, opSet, "dedup.window.min.ms=120000", windows, "900000 5:"},
			{orders, opSet, "dedup.window.min.ms=120000|dedup.window.ms=120000", "0", "120000 1:"},
			{orders, opSet, "dedup.window.ms=60000", windows, "120000 1:"},

			{orders, opSet, "dedup.by=key", "0", "key 1:"},
			{orders, opAppend, "cleanup.policy=compact", "40 " + fmt.Sprintf(own, "key", "delete,compact"), "delete 5:"},
			{all, opSet, "log.cleanup.policy=compact", `40 topic "orders": ` + inherited, "missing"},
			{self, nil, "log.cleanup.policy=compact", `40 topic "orders": ` + inherited, "delete 5:"},
			{orders, opSet, "cleanup.policy=delete", "0", "delete 1:"},
			{all, opSet, "log.cleanup.policy=compact", "0", "compact 3:"},
			{orders, opDelete, "cleanup.policy=", "40 " + inherited, "delete 1:"},
			{orders, nil, "dedup.by=key", "0 " + keptNote + "cleanup.policy=delete, ", "key 1:"},
			{other, opSet, "dedup.by=key", "40 " + inherited, "none 5:"},
			{other, opSet, "dedup.by=header|cleanup.policy=compact", "0", "header 1:"},
			{other, opSet, "dedup.by=content", "40 " + fmt.Sprintf(own, "content", "compact"), "header 1:"},
		})
		h.WantLog(keptLog, "cleanup.policy=delete")
		create := kmsg.NewPtrCreateTopicsRequest()
		create.Version, create.Topics = 7, []kmsg.CreateTopicsRequestTopic{{
			Topic: "new", NumPartitions: 1, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "dedup.by", Value: new("key")}},
		}}
		if row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, create).Topics[0]; row.ErrorCode != 40 {
			t.Errorf("new topic with dedup.by=key that inherits compaction: code %d, want 40", row.ErrorCode)
		}
	})
}

func TestKeyScopeConfigs(t *testing.T) {
	orders, node := configResource{ofTopic, "orders"}, fakenode.New()
	node.AddTopic("orders", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		runConfigSteps(t, c, []configStep{
			{orders, nil, "dedup.scope=partition|dedup.header.match=exact|dedup.conflict=reject", "0", "partition 1:"},
			{orders, opDelete, "dedup.scope=", "0", "partition 5:"},
			{orders, opDelete, "dedup.header.match=", "0", "exact 5:"},
		})
		finalize(t, h)
		const excluded = "40 dedup.scope=topic cannot be combined with dedup.by=content"
		runConfigSteps(t, c, []configStep{
			{orders, nil, "dedup.scope=topic|dedup.by=content", excluded, "topic 5:"},
			{orders, opSet, "dedup.by=content", "0", "content 1:"},
			{orders, opSet, "dedup.scope=topic", excluded, "partition 5:"},
			{orders, opSet, "dedup.scope=topic|dedup.by=key|dedup.header.match=ignore-case|dedup.conflict=dead-letter", "0", "topic 1:"},
			{orders, opSet, "dedup.by=content", excluded, "key 1:"},
		})
	})
}

func TestEveryRequestRejectsAValueOfALaterClusterVersion(t *testing.T) {
	const (
		change = "dedup.keys.max=-1"
		want   = "40 " + change + ": this needs cluster version 6: upgrade all nodes, then run `oncemq cluster finalize`"
	)
	name, value, _ := strings.Cut(change, "=")
	orders, node := configResource{ofTopic, "orders"}, fakenode.New()
	node.AddTopic("orders", 1)

	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for _, validateOnly := range []bool{false, true} {
			create := &kmsg.CreateTopicsRequest{Version: 7, ValidateOnly: validateOnly, Topics: []kmsg.CreateTopicsRequestTopic{{
				Topic: "new", NumPartitions: 1, ReplicationFactor: 1, Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: name, Value: &value}},
			}}}
			row := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, create).Topics[0]

			for path, got := range map[string]string{
				"create":  fmt.Sprint(row.ErrorCode, " ", *cmp.Or(row.ErrorMessage, new(""))),
				"replace": alter(c, orders, nil, validateOnly, change),
				"set":     alter(c, orders, opSet, validateOnly, change),
			} {
				if got != want {
					t.Errorf("%s, validate only %t: response %q, want %q", path, validateOnly, got, want)
				}
			}
		}
	})
}

// Old metadata stores retention.ms=2^63-1 as -1 and an exact value. If a change left the exact
// value behind, a later -1 would be read as 2^63-1.
func TestChangeRemovesBothPartsOfAStoredValue(t *testing.T) {
	const huge = "9223372036854775807"
	orders := configResource{ofTopic, "orders"}

	for _, x := range []struct {
		step   configStep
		stored string
	}{
		{configStep{orders, opSet, "retention.ms=-1", "0", "-1 1:"}, "map[retention.ms:-1]"},
		{configStep{orders, nil, "retention.ms=-1", "0", "-1 1:"}, "map[retention.ms:-1]"},
		{configStep{orders, opDelete, "retention.ms=", "0", ""}, "map[]"},
	} {
		node := fakenode.New()
		node.PlaceTopic("orders", [][]int32{{fakenode.ID}}, metadata.Settings{"retention.ms": "-1", "exact:retention.ms": huge})

		servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
			row := &kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, describeRequest(4, orders)).Resources[0]
			if got := formatConfig(row, "retention.ms"); !strings.HasPrefix(got, huge+" 1:") {
				t.Errorf("retention.ms is described as %q, want %s", got, huge)
			}

			runConfigSteps(t, c, []configStep{x.step})
			topic, _ := node.Topics().ByName("orders")
			if got := fmt.Sprint(settings.WithoutEarlierDefaults(topic.Settings)); got != x.stored {
				t.Errorf("after %s: stored settings = %s, want %s", x.step.change, got, x.stored)
			}
		})
	}
}

func TestConnectionLimitConfigs(t *testing.T) {
	self, all := configResource{ofBroker, "7"}, configResource{ofBroker, ""}
	servertest.Run(t, request.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		const overrides = "max.connections.per.ip.overrides"
		runConfigSteps(t, c, []configStep{
			{all, opSet, "max.connections=5", "0", "5 3:"},
			{self, opSet, "max.connections=6", "0", "6 2:"},
			{all, opSet, overrides + "=example.com:5", "40 " + overrides + "=example.com:5: invalid item", "missing"},
			{all, opSet, overrides + "=10.0.0.1", "40", "missing"},
			{all, opSet, overrides + "=10.0.0.1:-1", "40", "missing"},
			{all, opSet, "max.connections.per.ip=0", "40 max.connections.per.ip can be 0 only with", "missing"},
			{all, opSet, "max.connections.per.ip=0|" + overrides + "=10.0.0.1:5, [::1]:0", "0", "0 3:"},
			{all, opDelete, overrides + "=", "40 max.connections.per.ip can be 0 only with", "10.0.0.1:5"},
		})
	})
}

func TestRemovingUnsetConfigsSucceedsAtEveryVersion(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("orders", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		removals := []string{"unknown="}
		for _, s := range slices.Concat(settings.Brokers(), settings.Topics(), settings.Groups()) {
			if !slices.Contains(removals, s.Name+"=") {
				removals = append(removals, s.Name+"=")
			}
		}
		for version := metadata.VersionMin; version <= metadata.VersionMax; version++ {
			if err := node.FinalizeTo(t.Context(), version, nil); err != nil {
				t.Fatal(err)
			}
			for _, on := range []configResource{{ofTopic, "orders"}, {ofBroker, "7"}, {ofBroker, ""}, {ofGroup, "g"}} {
				if got := alter(c, on, opDelete, false, removals...); !strings.HasPrefix(got, "0") {
					t.Errorf("%v at version %d: response %q, want success", on, version, got)
				}
			}
		}
	})
}
