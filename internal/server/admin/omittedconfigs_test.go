package admin_test

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

const (
	keptNote  = "omitted configs that protect data are kept unless set or deleted by name: "
	keptLog   = "AlterConfigs omitted configs that protect data; keeping them"
	otherNode = 8
)

var (
	ordersTopic = configResource{ofTopic, "orders"}
	thisBroker  = configResource{ofBroker, "7"}
	allBrokers  = configResource{ofBroker, ""}
)

// runOnOrders runs a test on a finalized cluster that has the topic "orders" and a second node.
func runOnOrders(t *testing.T, static map[string]string, test func(*testing.T, *servertest.Harness, *kafkatest.Client)) {
	node := fakenode.New()
	node.AddTopic(ordersTopic.name, 1)
	node.AddBroker(otherNode, "")
	servertest.Run(t, request.Config{StaticConfig: static}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		finalize(t, h)
		test(t, h, c)
	})
}

// storedConfigs returns the overrides of a resource as the metadata stores them.
func storedConfigs(node *fakenode.Node, r configResource) metadata.Settings {
	switch r {
	case allBrokers:
		return node.Topics().Settings(metadata.AllNodes)
	case thisBroker:
		return node.Topics().Settings(fakenode.ID)
	}
	topic, _ := node.Topics().ByName(r.name)
	return settings.WithoutEarlierDefaults(topic.Settings)
}

func mustSet(t *testing.T, c *kafkatest.Client, r configResource, assignments ...string) {
	t.Helper()
	if got := alter(c, r, opSet, false, assignments...); got != "0" {
		t.Fatalf("set %v on %v: response = %s, want 0", assignments, r, got)
	}
}

// changeOrders changes the topic's overrides without a request, as another node does.
func changeOrders(node *fakenode.Node, set metadata.Settings) {
	topic, _ := node.Topics().ByName(ordersTopic.name)

	node.Mu.Lock()
	defer node.Mu.Unlock()
	node.Apply(&metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: metadata.Change{Set: set}})
}

// omissions holds for each setting a value that must outlast its omission, and a value that an
// omission must reset. Either is empty if there is none.
var omissions = []struct{ topic, broker, kept, reset string }{
	{"dedup.by", "", "header", "none"},
	{"dedup.conflict", "", "dead-letter", "reject"},
	{"dedup.header", "", "payment-id", "idempotency-key"},
	{"dedup.header.match", "", "exact", "ignore-case"},
	{"dedup.keys.max", "", "200000000", "-1"},
	{"dedup.missing", "", "store", "reject"},
	{"dedup.placement", "", "spread", "auto"},
	{"dedup.scope", "", "partition", "topic"},
	{"dedup.window.min.ms", "", "3600000", "900000"},
	{"dedup.window.ms", "", "604800000", "2592000000"},
	{"cleanup.policy", "log.cleanup.policy", "compact", "compact,delete"},
	{"delete.retention.ms", "log.cleaner.delete.retention.ms", "86400001", "0"},
	{"message.timestamp.type", "log.message.timestamp.type", "LogAppendTime", "CreateTime"},
	{"min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio", "1.0", "0.1"},
	{"min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", "1", "0"},
	{"max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms", "2001", "1999"},
	{"retention.bytes", "log.retention.bytes", "-1", "999"},
	{"retention.bytes", "log.retention.bytes", "1001", "0"},
	{"retention.ms", "log.retention.ms", "-1", "1"},
	{"retention.ms", "log.retention.ms", "604800001", "604800000"},
	{"retention.ms", "log.retention.ms", "9223372036854775807", "1000"},
	{"producer.sequence.reuse", "producer.sequence.reuse", "reject", "acknowledge"},
	{"", "log.cleaner.threads", "0", "4"},
	{"", "producer.id.eviction.min.age.ms", "900001", "1"},
	{"", "producer.id.expiration.ms", "86400001", "1"},
	{"", "producer.id.max.per.partition", "100001", "1"},
	{"", "max.connections", "", "20000"},
	{"compression.type", "compression.type", "", "zstd"},
	{"flush.ms", "", "", "1"},
	{"max.message.bytes", "message.max.bytes", "", "2000000"},
	{"min.insync.replicas", "min.insync.replicas", "", "2"},
	{"segment.bytes", "log.segment.bytes", "", "2000000000"},
	{"segment.ms", "log.roll.ms", "", "1"},
}

func TestAlterConfigsResetsOnlyWhatProtectsNoData(t *testing.T) {
	static := map[string]string{
		"log.retention.bytes": "1000", "log.retention.hours": "168", "log.cleaner.max.compaction.lag.ms": "2000",
		"producer.id.expiration.ms": "86400000", "producer.sequence.reuse": "acknowledge",
	}
	runOnOrders(t, static, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, o := range omissions {
			for r, name := range map[configResource]string{ordersTopic: o.topic, thisBroker: o.broker, allBrokers: o.broker} {
				if name == "" {
					continue
				}
				if o.kept != "" {
					wantKept(t, h, c, r, name+"="+o.kept)
				}

				// The request names the setting, so it is changed although it protects data.
				if got := alter(c, r, nil, false, name+"="+o.reset); got != "0" {
					t.Errorf("%v: setting %s=%s: response = %s, want 0", r, name, o.reset, got)
				}
				if got, left := alter(c, r, nil, false), storedConfigs(h.Node, r); got != "0" || len(left) > 0 {
					t.Fatalf("%v: omitting %s=%s: response = %s and overrides = %v, want 0 and none", r, name, o.reset, got, left)
				}
			}
		}
		wantKept(t, h, c, allBrokers, "transactions.enable=true")
		wantKept(t, h, c, ordersTopic, "cleanup.policy=")
	})
}

// The default of the setting is 30 days, but that of this topic is 24 hours.
func TestAlterConfigsKeepsAWindowAboveTheDefaultOfItsSource(t *testing.T) {
	runOnOrders(t, nil, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		changeOrders(h.Node, metadata.Settings{"dedup.by": "key", "dedup.window.ms": "2592000000"})
		alter(c, ordersTopic, nil, false, "dedup.by=key")
		if got := storedConfigs(h.Node, ordersTopic); got["dedup.window.ms"] == "" {
			t.Errorf("overrides = %v, want the window among them", got)
		}
		h.WantLog(keptLog, "orders", "dedup.window.ms=2592000000")
	})
}

// wantKept sets the only override of a resource, and checks that it outlasts its omission.
func wantKept(t *testing.T, h *servertest.Harness, c *kafkatest.Client, r configResource, assignment string) {
	t.Helper()
	mustSet(t, c, r, assignment)
	before := storedConfigs(h.Node, r)

	for _, validateOnly := range []bool{true, false} {
		if got, want := alter(c, r, nil, validateOnly), "0 "+keptNote+assignment; got != want {
			t.Errorf("%v: omitting %s: response = %s, want %s", r, assignment, got, want)
		}
	}
	if after := storedConfigs(h.Node, r); !maps.Equal(after, before) {
		t.Errorf("%v: omitting %s: overrides = %v, want %v", r, assignment, after, before)
	}

	h.WantLog(keptLog, assignment)
	time.Sleep(time.Minute) // of virtual time, for the log's rate limit
}

func TestOmissionComparesWithWhatEachNodeInherits(t *testing.T) {
	const hour, day = "3600000", "86400000" // both are below the default of 7 days
	onOtherNode := func(set metadata.Settings) func(*fakenode.Node) {
		return func(node *fakenode.Node) {
			node.Apply(&metadata.AlterNodes{Node: otherNode, Change: metadata.Change{Set: set}})
		}
	}
	short := metadata.Settings{"log.retention.ms": hour}
	noted := metadata.Settings{settings.ExpiryNote: settings.FormatExpiry(short)}
	onCluster := func(node *fakenode.Node) {
		node.Apply(&metadata.AlterNodes{Node: metadata.AllNodes, Change: metadata.Change{Set: short}})
	}

	for name, test := range map[string]struct {
		on      configResource
		setting string
		prepare func(*fakenode.Node)
	}{
		"topic, cluster default":            {ordersTopic, "retention.ms", onCluster},
		"topic, another node's override":    {ordersTopic, "retention.ms", onOtherNode(short)},
		"topic, another node's config file": {ordersTopic, "retention.ms", onOtherNode(noted)},
		"cluster, a node's config file":     {allBrokers, "log.retention.ms", onOtherNode(noted)},
		"node, cluster default":             {thisBroker, "log.retention.ms", onCluster},
	} {
		t.Run(name, func(t *testing.T) {
			runOnOrders(t, nil, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
				h.Node.Mu.Lock()
				test.prepare(h.Node)
				h.Node.Mu.Unlock()

				wantKept(t, h, c, test.on, test.setting+"="+day)
			})
		})
	}
}

func TestOmissionKeepsUnknownConfigsAndLogsThem(t *testing.T) {
	runOnOrders(t, nil, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		changeOrders(h.Node, metadata.Settings{"of.a.newer.release": "1", "dedup.by": "newer", "segment.ms": "5"})

		alter(c, ordersTopic, nil, false, "retention.ms=1000")

		const want = "map[dedup.by:newer of.a.newer.release:1 retention.ms:1000]"
		if got := fmt.Sprint(storedConfigs(h.Node, ordersTopic)); got != want {
			t.Errorf("overrides = %s, want %s", got, want)
		}
		h.WantLog(keptLog, "orders", "dedup.by=newer, of.a.newer.release=1")
	})
}

// Another request commits after AlterConfigs has examined the overrides and before it commits.
func TestOmissionDoesNotUndoAConcurrentChange(t *testing.T) {
	for _, test := range []struct {
		meanwhile      metadata.Settings
		response, want string
	}{
		{metadata.Settings{"dedup.by": "header"}, "0", "map[dedup.by:header dedup.window.ms:90000000 segment.ms:5]"},
		{metadata.Settings{"cleanup.policy": ""}, "0", "map[cleanup.policy: dedup.window.ms:90000000 segment.ms:5]"},
		{metadata.Settings{"dedup.window.ms": "99000000"}, "0", "map[dedup.window.ms:99000000 segment.ms:5]"},
		{metadata.Settings{"retention.ms": "-1"}, "40", "map[dedup.window.ms:90000000 retention.ms:-1]"},
	} {
		runOnOrders(t, nil, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			mustSet(t, c, ordersTopic, "retention.ms=1000", "dedup.window.ms=90000000")
			h.Node.BeforeChange = func() { changeOrders(h.Node, test.meanwhile) }

			code, _, _ := strings.Cut(alter(c, ordersTopic, nil, false, "segment.ms=5"), " ")

			if got := fmt.Sprint(storedConfigs(h.Node, ordersTopic)); code != test.response || got != test.want {
				t.Errorf("with %v set meanwhile: code %s and overrides %s, want %s and %s", test.meanwhile, code, got, test.response, test.want)
			}
			if code == "0" {
				h.WantLog(keptLog, "dedup.window.ms")
			}
		})
	}
}

func TestAlterConfigsNeedsCurrentMetadata(t *testing.T) {
	runOnOrders(t, nil, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		mustSet(t, c, thisBroker, "log.retention.ms=1000")
		h.Node.RefreshFunc = func() error { return errors.New("no metadata leader") }

		got := alter(c, thisBroker, nil, false)

		if left := storedConfigs(h.Node, thisBroker); !strings.HasPrefix(got, "7 ") || len(left) != 1 {
			t.Errorf("response = %s and overrides = %v, want error 7 and no change", got, left)
		}
	})
}
