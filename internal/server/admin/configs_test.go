package admin_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// The response to a change is written as its error code and message. A described config is written
// as its value, followed by SOURCE:NAME=VALUE for each synonym. The sources are Kafka's: 1 is the
// topic, 2 the broker, 3 the cluster, 4 a static setting, 5 the default and 8 the group.

const (
	ofTopic  = kmsg.ConfigResourceTypeTopic
	ofBroker = kmsg.ConfigResourceTypeBroker
)

type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

func describeRequest(version int16, resources ...configResource) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version, req.IncludeSynonyms, req.IncludeDocumentation = version, true, true
	for _, r := range resources {
		row := kmsg.NewDescribeConfigsRequestResource()
		row.ResourceType, row.ResourceName = r.kind, r.name
		req.Resources = append(req.Resources, row)
	}
	return req
}

// formatConfig formats one config of a resource: its value, then its synonyms by source.
func formatConfig(row *kmsg.DescribeConfigsResponseResource, name string) string {
	for _, c := range row.Configs {
		if c.Name != name {
			continue
		}
		text := "null"
		if c.Value != nil {
			text = *c.Value
		}
		if c.ReadOnly {
			text += " read-only"
		}
		for _, v := range c.ConfigSynonyms {
			text += fmt.Sprintf(" %d:%s=%s", v.Source, v.Name, *v.Value)
		}
		return text
	}
	return "missing"
}

func TestDescribeConfigsShowsEachTopicsDefaultPlacement(t *testing.T) {
	node := fakenode.New()
	node.Mu.Lock()
	node.PlaceTopic("plain", [][]int32{{fakenode.ID}}, metadata.Settings{"retention.ms": "5"})
	node.PlaceTopic("keys", [][]int32{{fakenode.ID}}, settings.WithTogetherAsDefault(settings.RecommendedKeys()))
	node.Mu.Unlock()

	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		finalize(t, h)
		for topic, want := range map[string]string{"plain": "auto 5:dedup.placement=auto", "keys": "together 5:dedup.placement=together"} {
			resp := kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, describeRequest(4, configResource{ofTopic, topic}))
			if got := formatConfig(&resp.Resources[0], settings.PlacementSetting); got != want {
				t.Errorf("placement of topic %s = %q, want %q", topic, got, want)
			}
		}
	})
}

func TestDescribeConfigs(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("plain", 1)
	node.Mu.Lock()
	node.PlaceTopic("own", [][]int32{{fakenode.ID}}, metadata.Settings{"retention.ms": "5"})
	node.Mu.Unlock()
	node.Apply(&metadata.AlterNodes{Node: metadata.AllNodes, Change: metadata.Change{Set: metadata.Settings{"log.retention.ms": "6", "log.segment.bytes": "70000"}}})
	node.Apply(&metadata.AlterNodes{Node: fakenode.ID, Change: metadata.Change{Set: metadata.Settings{"log.retention.ms": "7"}}})
	static := map[string]string{"log.retention.hours": "1", "log.roll.hours": "2"}
	servertest.Run(t, request.Config{StaticConfig: static}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		finalize(t, h)
		for v := int16(0); v <= 4; v++ {
			resp := kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, describeRequest(v, configResource{ofTopic, "own"}, configResource{ofTopic, "plain"},
				configResource{ofBroker, "7"}, configResource{ofBroker, ""}, configResource{ofTopic, "own"}))
			if len(resp.Resources) != 4 || len(resp.Resources[0].Configs) != len(settings.Topics()) || len(resp.Resources[2].Configs) != len(settings.Brokers()) {
				t.Fatalf("v%d: %d rows, want 4 with all topic and broker configs", v, len(resp.Resources))
			}
			for i, want := range []string{
				"own retention.ms=5 1:retention.ms=5 2:log.retention.ms=7 3:log.retention.ms=6 4:log.retention.hours=1 5:log.retention.hours=-1",
				"own cleanup.policy=delete 5:log.cleanup.policy=delete",
				"own remote.storage.enable=false 5:remote.storage.enable=false",
				"plain retention.ms=7 2:log.retention.ms=7 3:log.retention.ms=6 4:log.retention.hours=1 5:log.retention.hours=-1",
				"plain segment.ms=7200000 4:log.roll.hours=2 5:log.roll.hours=168",
				"plain segment.bytes=70000 3:log.segment.bytes=70000 5:log.segment.bytes=1073741824",
				"7 log.retention.ms=7 2:log.retention.ms=7 3:log.retention.ms=6 4:log.retention.hours=1 5:log.retention.hours=-1",
				"7 num.partitions=1 read-only 5:num.partitions=1",
				"7 ssl.key.password=null read-only",
				"7 controller.quorum.voters= read-only",
				" log.retention.ms=6 3:log.retention.ms=6",
				" num.partitions=missing",
			} {
				what, want, _ := strings.Cut(want, "=")
				of, name, _ := strings.Cut(what, " ")
				at := slices.IndexFunc(resp.Resources, func(r kmsg.DescribeConfigsResponseResource) bool { return r.ResourceName == of })
				if v == 0 {
					want, _, _ = strings.Cut(want, " ")
				}
				if got := formatConfig(&resp.Resources[at], name); got != want && !(v == 0 && strings.HasPrefix(got, want)) {
					t.Errorf("v%d case %d: %s=%s, want %s", v, i, what, got, want)
				}
			}
			for _, config := range resp.Resources[2].Configs {
				if v >= 3 && (config.ConfigType == 0 || config.Documentation == nil) || config.IsSensitive && config.Value != nil {
					t.Errorf("v%d: %+v", v, config)
				}
			}
		}
		few := describeRequest(4, configResource{ofTopic, "plain"})
		few.Resources[0].ConfigNames = []string{"retention.ms", "nonsense"}
		if resp := kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, few); len(resp.Resources[0].Configs) != 1 {
			t.Errorf("%+v", resp)
		}
		few.Resources[0].ConfigNames = []string{}
		if resp := kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, few); len(resp.Resources[0].Configs) != len(settings.Topics()) {
			t.Errorf("empty name list: %d configs, want all", len(resp.Resources[0].Configs))
		}
		for r, want := range map[configResource]int16{
			{ofTopic, "nope"}: 3, {ofTopic, ""}: 17, {ofTopic, "a b"}: 17, {ofBroker, "8"}: 42, {ofBroker, "x"}: 42, {8, "7"}: 42, {32, ""}: 42,
		} {
			if row := kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, describeRequest(4, r)).Resources[0]; row.ErrorCode != want || row.ErrorMessage == nil || row.Configs != nil {
				t.Errorf("%+v: %+v", r, row)
			}
		}
	})
}

// alter sends AlterConfigs, or IncrementalAlterConfigs if op is set, and returns the code and
// message.
func alter(c *kafkatest.Client, r configResource, op *kmsg.IncrementalAlterConfigOp, validateOnly bool, assignments ...string) string {
	value := func(assignment string) (string, *string) {
		name, text, ok := strings.Cut(assignment, "=")
		if !ok {
			return name, nil
		}
		return name, &text
	}
	format := func(code int16, text *string) string {
		if text == nil {
			return fmt.Sprint(code)
		}
		return fmt.Sprintf("%d %s", code, *text)
	}
	if op == nil {
		req, row := kmsg.NewPtrAlterConfigsRequest(), kmsg.NewAlterConfigsRequestResource()
		req.Version, req.ValidateOnly, row.ResourceType, row.ResourceName = 2, validateOnly, r.kind, r.name
		for _, a := range assignments {
			config := kmsg.NewAlterConfigsRequestResourceConfig()
			config.Name, config.Value = value(a)
			row.Configs = append(row.Configs, config)
		}
		req.Resources = append(req.Resources, row)
		resp := kafkatest.Ask[*kmsg.AlterConfigsResponse](c, req)
		return format(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
	}
	req, row := kmsg.NewPtrIncrementalAlterConfigsRequest(), kmsg.NewIncrementalAlterConfigsRequestResource()
	req.Version, req.ValidateOnly, row.ResourceType, row.ResourceName = 1, validateOnly, r.kind, r.name
	for _, a := range assignments {
		config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		config.Op = *op
		config.Name, config.Value = value(a)
		row.Configs = append(row.Configs, config)
	}
	req.Resources = append(req.Resources, row)
	resp := kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](c, req)
	return format(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
}

func TestAlterConfigs(t *testing.T) {
	ops := [4]kmsg.IncrementalAlterConfigOp{0, 1, 2, 3}
	set, unset, add, subtract := &ops[0], &ops[1], &ops[2], &ops[3]
	orders, self, all := configResource{ofTopic, "orders"}, configResource{ofBroker, "7"}, configResource{ofBroker, ""}
	node := fakenode.New()
	node.AddTopic("orders", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for i, x := range []struct {
			on     configResource
			op     *kmsg.IncrementalAlterConfigOp // nil for AlterConfigs
			change string
			want   string // the code and a prefix of the message
			now    string // overrides afterward; "" if unchanged
		}{
			{orders, set, "retention.ms= 1000 |segment.ms=5", "0", "map[retention.ms:1000 segment.ms:5]"},
			{orders, set, "retention.ms=-1", "0", "map[retention.ms:-1 segment.ms:5]"},
			{orders, unset, "segment.ms|min.insync.replicas", "0", "map[retention.ms:-1]"},
			{orders, nil, "cleanup.policy=delete|segment.ms=6", "0 " + keptNote + "retention.ms=-1", "map[cleanup.policy:delete retention.ms:-1 segment.ms:6]"},
			{orders, unset, "retention.ms", "0", "map[cleanup.policy:delete segment.ms:6]"},
			{orders, set, "retention.m=1", "40 unknown setting retention.m: did you mean retention.ms?", ""},
			{orders, unset, "nonsense|exact:segment.ms", "0", ""},
			{orders, set, "retention.ms=x", "40 retention.ms=x: must be an integer", ""},
			{orders, set, "retention.ms=-2", "40 retention.ms=-2: must be an integer from -1 to", ""},
			{orders, set, "retention.ms", "42 config retention.ms has no value", ""},
			{orders, nil, "retention.ms", "42 config retention.ms has no value", ""},
			{orders, set, "segment.ms=1|cleanup.policy=compress", "40 cleanup.policy=compress: must be a list of any of compact, delete", ""},
			{orders, set, "segment.ms=1|segment.ms=1", "42 duplicate config segment.ms", ""},
			{orders, add, "retention.ms=1", "40 retention.ms is not a list", ""},
			{orders, add, "cleanup.policy=delete", "0", ""},
			{orders, subtract, "cleanup.policy=compact", "0", ""},
			{orders, set, "", "0", ""},
			{orders, nil, "leader.replication.throttled.replicas=0:1", "0", "map[leader.replication.throttled.replicas:0:1]"},
			{orders, add, "leader.replication.throttled.replicas=0:2, 0:1,0:3", "0", "map[leader.replication.throttled.replicas:0:1,0:2,0:3]"},
			{orders, subtract, "leader.replication.throttled.replicas=0:2", "0", "map[leader.replication.throttled.replicas:0:1,0:3]"},
			{orders, add, "leader.replication.throttled.replicas=x", "40 leader.replication.throttled.replicas=0:1,0:3,x: must be * or", ""},
			{orders, nil, "retention.ms=9223372036854775807", "0", "map[retention.ms:9223372036854775807]"},
			{orders, set, "retention.ms=-1", "0", "map[retention.ms:-1]"},
			{orders, set, "retention.ms=0", "0", "map[retention.ms:0]"},
			{orders, unset, "retention.ms", "0", "map[]"},
			{orders, set, "flush.ms=+007|preallocate= TRUE|cleanup.policy=delete , delete", "0", "map[cleanup.policy:delete flush.ms:7 preallocate:true]"},
			{orders, set, "retention.ms=7d", "40 retention.ms=7d: must be an integer", ""},
			{orders, nil, "", "0", "map[]"},
			{configResource{ofTopic, "nope"}, set, "retention.ms=1", "3 topic nope does not exist", ""},
			{configResource{ofBroker, "8"}, set, "log.retention.ms=1", "42 request for broker", ""},
			{configResource{8, "7"}, set, "root=INFO", "42 unsupported resource type", ""},
			{self, set, "log.retention.ms=1000|message.max.bytes=2000", "0", "map[log.retention.ms:1000 message.max.bytes:2000]"},
			{self, set, "num.partitions=3", "42 num.partitions cannot be changed dynamically", ""},
			{self, set, "log.retention.hours=3", "42 log.retention.hours cannot", ""},
			{self, set, "ssl.protocol=SSLv3", `40 ssl.protocol=SSLv3: must be "TLSv1.3": TLS is configured per listener: use --tls-cert, --tls-key and --tls-client-ca`, ""},
			{self, set, "retention.ms=3", "40 unknown setting retention.ms: did you mean log.retention.ms?", ""},
			{self, unset, "log.retention.ms", "0", "map[message.max.bytes:2000]"},
			{all, set, "min.insync.replicas=2", "0", "map[min.insync.replicas:2]"},
			{all, nil, "log.segment.bytes=100000", "0", "map[log.segment.bytes:100000]"},
		} {
			view := func() string {
				if topic, _ := node.Topics().ByName("orders"); x.on.kind == ofTopic {
					return fmt.Sprint(settings.WithoutEarlierDefaults(topic.Settings))
				}
				if x.on == all {
					return fmt.Sprint(node.Topics().Settings(metadata.AllNodes))
				}
				return fmt.Sprint(node.Topics().Settings(fakenode.ID))
			}
			before := view()
			var assignments []string
			if x.change != "" {
				assignments = strings.Split(x.change, "|")
			}
			for _, validateOnly := range []bool{true, false} {
				if got := alter(c, x.on, x.op, validateOnly, assignments...); got != x.want && (x.want == "0" || !strings.HasPrefix(got, x.want)) {
					t.Errorf("case %d: response = %s, want %s", i, got, x.want)
				}
				if validateOnly && view() != before {
					t.Errorf("case %d: validate-only request changed the config", i)
				}
			}
			if x.now == "" {
				x.now = before
			}
			if got := view(); got != x.now {
				t.Errorf("case %d: overrides = %s, want %s", i, got, x.now)
			}
		}
		h.WantLog(keptLog, "retention.ms=-1")
		twice := kmsg.NewPtrIncrementalAlterConfigsRequest()
		row := kmsg.NewIncrementalAlterConfigsRequestResource()
		row.ResourceType, row.ResourceName = ofTopic, "orders"
		twice.Resources = append(twice.Resources, row, row)
		if resp := kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](c, twice); len(resp.Resources) != 1 || resp.Resources[0].ErrorCode != 42 {
			t.Errorf("duplicate resource: response = %+v, want one row with error 42", resp)
		}
		node.ChangeErr = raftgroup.ErrNotLeader
		if got := alter(c, orders, set, false, "retention.ms=1"); !strings.HasPrefix(got, "41 ") {
			t.Errorf("without a metadata leader: response = %s, want error 41", got)
		}
	})
}

func TestCreatePartitions(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("orders", 2)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		grow := func(version int16, validateOnly bool, count int32, names ...string) string {
			req := kmsg.NewPtrCreatePartitionsRequest()
			req.Version, req.ValidateOnly, req.TimeoutMillis = version, validateOnly, 1000
			for _, name := range names {
				topic := kmsg.NewCreatePartitionsRequestTopic()
				topic.Topic, topic.Count = name, count
				req.Topics = append(req.Topics, topic)
			}
			var text []string
			for _, row := range kafkatest.Ask[*kmsg.CreatePartitionsResponse](c, req).Topics {
				if text = append(text, fmt.Sprintf("%s:%d", row.Topic, row.ErrorCode)); (row.ErrorCode == 0) != (row.ErrorMessage == nil) {
					t.Errorf("%+v", row)
				}
			}
			return strings.Join(text, " ")
		}
		for v := range int16(4) {
			count := int32(v) + 3
			for _, x := range [][2]string{
				{grow(v, true, count, "orders"), "orders:0"},
				{grow(v, false, count, "orders", "nope"), "orders:0 nope:3"},
				{grow(v, false, count, "orders"), "orders:37"},
				{grow(v, false, 1, "orders"), "orders:37"},
				{grow(v, false, 9, "orders", "orders"), "orders:42"},
			} {
				if x[0] != x[1] {
					t.Errorf("v%d: response = %s, want %s", v, x[0], x[1])
				}
			}
			if topic, _ := node.Topics().ByName("orders"); len(topic.Partitions) != int(count) {
				t.Errorf("v%d: wrong partition count %d", v, len(topic.Partitions))
			}
		}
	})
}
