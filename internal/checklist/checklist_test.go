package checklist

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

var errDenied = errors.New("denied")

// configs parses assignments. One that ends with ! is the subject's own, and one with ? a default.
func configs(assignments string) Configs {
	c := Configs{Values: map[string]string{}, Own: map[string]bool{}, Default: map[string]bool{}}
	c.set(assignments)
	return c
}

func (c Configs) set(assignments string) {
	for assignment := range strings.FieldsSeq(assignments) {
		assignment, own := strings.CutSuffix(assignment, "!")
		assignment, isDefault := strings.CutSuffix(assignment, "?")
		name, value, _ := strings.Cut(assignment, "=")
		c.Values[name], c.Own[name], c.Default[name] = value, own, isDefault
	}
}

// cluster is a snapshot with names for its parts.
type cluster struct {
	*Snapshot
	payments, receipts, deadLetters, offsets *Topic
	workers                                  *Group
}

// safeCluster follows the manual. Its topic of payments has once stored records without a key.
func safeCluster() cluster {
	const inherited = "min.insync.replicas=1 producer.sequence.reuse=reject dedup.window.ms=86400000 " +
		"cleanup.policy=delete retention.ms=-1 retention.bytes=-1 "
	s := &Snapshot{Version: 6, ACLs: adminapi.ACLMode{Mode: "enforce", SuperUsers: []string{"User:admin"}}, PaymentsNamed: true}
	for id := range int32(3) {
		s.Nodes = append(s.Nodes, Node{ID: id + 1, VersionMax: 6, Configs: configs(inherited)})
	}

	stats := wire.KeyStats{Held: 900, Window: 24 * time.Hour, Totals: &wire.KeyTotals{Unchecked: 2}}
	s.Topics = []Topic{
		{Name: "payments", Payments: true, Partitions: 2, Replicas: 3, KeyStats: []wire.KeyStats{stats, stats},
			Configs: configs(inherited + "dedup.by=header dedup.scope=topic dedup.conflict=dead-letter dedup.missing=reject dedup.keys.max=1000")},
		{Name: "receipts", Partitions: 2, Replicas: 3, Configs: configs(inherited), Batches: []Batch{{Idempotent: true}}},
		{Name: "dlq.workers", Queue: true, Partitions: 1, Replicas: 3, Configs: configs(inherited + "dedup.by=header")},
		{Name: "__consumer_offsets", Internal: true, Partitions: 50, Replicas: 3, Configs: configs(inherited)},
	}
	s.Groups = []Group{{Name: "workers", Configs: configs("errors.deadletterqueue.topic.name=dlq.workers errors.deadletterqueue.copy.record.enable=true")}}
	return cluster{s, &s.Topics[0], &s.Topics[1], &s.Topics[2], &s.Topics[3], &s.Groups[0]}
}

// allowEveryone adds an ACL for a topic, and returns it for further changes.
func (c cluster) allowEveryone(operation kmsg.ACLOperation, topic string) *adminapi.ACL {
	c.PublicACLs = append(c.PublicACLs, adminapi.ACL{
		Principal: "User:*", Permission: kmsg.ACLPermissionTypeAllow, Operation: operation, Host: "*",
		ACLResource: adminapi.ACLResource{Type: kmsg.ACLResourceTypeTopic, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: topic},
	})
	return &c.PublicACLs[len(c.PublicACLs)-1]
}

// summarize returns a line for each finding, for each thing not checked, and for each skipped check.
func summarize(t *testing.T, results []Result) (lines []string) {
	for _, r := range results {
		for _, f := range r.Findings {
			lines = append(lines, strings.TrimSuffix(fmt.Sprintf("%s: %s: %s; %s", r.Check, f.Subject(), f.Problem, f.Command), "; "))
			if !strings.HasSuffix(f.Risk, ".") || !strings.HasSuffix(f.Fix, ".") {
				t.Errorf("%s: risk %q and fix %q, want sentences", r.Check, f.Risk, f.Fix)
			}
		}
		for _, reason := range r.NotChecked {
			lines = append(lines, r.Check+"? "+reason)
		}

		want := OK
		switch {
		case r.Status == Skipped:
			lines = append(lines, r.Check+" skipped")
			continue
		case len(r.Findings) > 0:
			want = Failed
		case len(r.NotChecked) > 0:
			want = NotChecked
		}
		if r.Status != want {
			t.Errorf("%+v, want the status %s", r, want)
		}
	}
	return lines
}

// notChecked returns the lines of summarize for checks that share a reason.
func notChecked(reason, checks string) (lines []string) {
	for check := range strings.FieldsSeq(checks) {
		lines = append(lines, check+"? "+reason)
	}
	return lines
}

const alter = "; oncemq topic alter payments --config "

// judgeCases change safeCluster, and have what summarize must then return.
var judgeCases = map[string]struct {
	change func(cluster)
	want   []string
}{
	"the manual's cluster": {func(cluster) {}, nil},

	"no payment topic is named": {func(c cluster) { c.PaymentsNamed = false }, []string{"payment-keys skipped"}},
	"a payment topic without keys": {func(c cluster) { c.receipts.Payments = true },
		[]string{"payment-keys: topic receipts: dedup.by is none; oncemq topic alter receipts --idempotency-keys"}},
	"a payment topic that takes the customer for the payment": {func(c cluster) { c.payments.Configs.set("dedup.by=key") },
		[]string{"payment-keys: topic payments: dedup.by is key"}},
	"a misspelled payment topic": {func(c cluster) { c.PaymentsErrs = []error{errors.New("no match")} }, []string{"payment-keys? no match"}},

	"partition scope": {func(c cluster) { c.payments.Configs.set("dedup.scope=partition") },
		[]string{"key-settings: topic payments: dedup.scope is partition, and it has 2 partitions" + alter + "dedup.scope=topic"}},
	"partition scope with one partition": {func(c cluster) {
		c.payments.Configs.set("dedup.scope=partition")
		c.payments.Partitions = 1
	}, nil},
	"keys by content have no conflicts and are never missing": {
		func(c cluster) {
			c.payments.Configs.set("dedup.by=content dedup.scope=partition dedup.conflict=drop dedup.missing=store")
		},
		[]string{"payment-keys: topic payments: dedup.by is content", "key-settings: topic payments: dedup.scope is partition, and it has 2 partitions"}},
	"dropped conflicts": {func(c cluster) { c.payments.Configs.set("dedup.conflict=drop") },
		[]string{"key-settings: topic payments: dedup.conflict is drop" + alter + "dedup.conflict=reject"}},
	"rejected conflicts": {func(c cluster) { c.payments.Configs.set("dedup.conflict=reject") }, nil},
	"records without a key": {func(c cluster) { c.payments.Configs.set("dedup.missing=store") },
		[]string{"missing-keys: topic payments: dedup.missing is store, and it has stored 4 records without a key" + alter + "dedup.missing=reject"}},
	"the copier would undo a change of a mirror": {func(c cluster) {
		c.payments.Configs.set("dedup.conflict=drop")
		c.payments.Mirror = &Mirror{}
	}, []string{"key-settings: topic payments: dedup.conflict is drop"}},

	"keys are evicted in one partition": {func(c cluster) { c.payments.KeyStats[1].Window = 6 * time.Hour },
		[]string{"key-window: topic payments: the effective window is 6h, and dedup.window.ms is 24h" + alter + "dedup.keys.max=-1"}},
	"the window is growing": {func(c cluster) { c.payments.Configs.set("dedup.window.ms=172800000 dedup.keys.max=8000") },
		[]string{"key-window: topic payments: the effective window is 24h, and dedup.window.ms is 48h"}},
	"a partition does not report its keys": {func(c cluster) { c.payments.KeyStatsErr = errDenied }, []string{"key-window? topic payments: denied"}},

	"a recent batch without a producer": {func(c cluster) { c.receipts.Batches = append(c.receipts.Batches, Batch{Partition: 1, Offset: 7}) },
		[]string{"idempotence: topic receipts: the newest batch of partition 1, at offset 7, has no producer ID"}},
	"an old batch without a producer": {func(c cluster) { c.receipts.Batches = []Batch{{Age: 24 * time.Hour}} }, nil},
	"keys, mirrors and brokers need no producer": {func(c cluster) {
		c.receipts.Mirror = &Mirror{}
		c.deadLetters.Configs.set("dedup.by=none")
		for i := range c.Topics {
			c.Topics[i].Batches = []Batch{{}}
		}
	}, nil},
	"batches that may not be read": {func(c cluster) { c.receipts.BatchesErr = errDenied }, []string{"idempotence? topic receipts: denied"}},

	"a node acknowledges reused sequences": {func(c cluster) { c.Nodes[1].Configs.set("producer.sequence.reuse=acknowledge") },
		[]string{"sequence-reuse: node 2: producer.sequence.reuse is acknowledge"}},
	"a node acknowledges them before the first topic": {func(c cluster) {
		c.Nodes[1].Configs.set("producer.sequence.reuse=acknowledge")
		c.Topics = nil
	}, []string{"sequence-reuse: node 2: producer.sequence.reuse is acknowledge"}},
	"every topic rejects them itself": {func(c cluster) {
		c.Nodes[1].Configs.set("producer.sequence.reuse=acknowledge")
		c.payments.Configs.set("producer.sequence.reuse=reject!")
		c.receipts.Configs.set("producer.sequence.reuse=reject!")
	}, nil},
	"a topic acknowledges them": {func(c cluster) { c.payments.Configs.set("producer.sequence.reuse=acknowledge!") },
		[]string{"sequence-reuse: topic payments: producer.sequence.reuse is acknowledge" + alter + "producer.sequence.reuse=reject"}},
	"an older release lacks the setting": {func(c cluster) { delete(c.Nodes[2].Configs.Values, "producer.sequence.reuse") },
		[]string{"sequence-reuse? node 3: its release does not have producer.sequence.reuse"}},

	"retention deletes payments and the records of a queue": {func(c cluster) {
		c.payments.Payments = false
		c.workers.Topics = []string{"receipts"}
		for i := range c.Topics {
			c.Topics[i].Configs.set("retention.ms=604800000!")
		}
		c.deadLetters.Configs.set("retention.ms=-1 retention.bytes=1000")
	}, []string{
		"retention: topic payments: retention.ms is 604800000" + alter + "retention.ms=-1",
		"retention: topic receipts: retention.ms is 604800000; oncemq topic alter receipts --config retention.ms=-1",
		"retention: topic dlq.workers: retention.bytes is 1000; oncemq topic alter dlq.workers --config retention.bytes=-1",
	}},
	"retention that deletes no payments": {func(c cluster) {
		c.payments.Configs.set("retention.ms=1000 cleanup.policy=compact")
		c.receipts.Configs.set("retention.ms=1000")
	}, nil},
	"retention on a topic that a queue may read": {func(c cluster) {
		c.receipts.Configs.set("retention.ms=1000")
		c.workers.TopicsErr = errDenied
	}, []string{"retention? group workers: denied"}},

	"too few replicas": {func(c cluster) {
		c.payments.Replicas = 2
		c.offsets.Replicas = 1
	}, []string{
		"replicas: topic payments: a partition has 2 replicas; oncemq topic alter payments --replication-factor 3 --wait",
		"replicas: topic __consumer_offsets: a partition has 1 replica; oncemq topic alter __consumer_offsets --replication-factor 3 --wait",
	}},
	"too few nodes": {func(c cluster) {
		c.Nodes[2].Leaving = true
		c.offsets.Replicas = 2
	}, []string{"replicas: cluster: it has 2 nodes"}},

	"a topic needs every replica": {func(c cluster) { c.payments.Configs.set("min.insync.replicas=7!") },
		[]string{"min-insync: topic payments: min.insync.replicas is 7, and it has 3 replicas" + alter + "min.insync.replicas=2"}},
	"one node needs every replica": {func(c cluster) {
		c.Nodes[1].Configs.set("min.insync.replicas=3")
		c.receipts.Configs.set("min.insync.replicas=2!")
		c.deadLetters.Replicas = 4
		c.offsets.Replicas = 5
	}, []string{"min-insync: topic payments: min.insync.replicas is 3, and it has 3 replicas" + alter + "min.insync.replicas=2"}},

	"a share group without dead letters": {func(c cluster) {
		*c.workers = Group{Name: "it's", Topics: []string{"payments", "receipts"}}
	}, []string{`dead-letters: group it's: it has no dead-letter topic; oncemq group create 'it'\''s' --share --topic payments --topic receipts`}},
	"a group whose name looks like a flag": {func(c cluster) { *c.workers = Group{Name: "--force"} },
		[]string{"dead-letters: group --force: it has no dead-letter topic; oncemq group create --share --topic TOPIC -- --force"}},
	"dead letters without their records": {func(c cluster) { c.workers.Configs.set("errors.deadletterqueue.copy.record.enable=false") },
		[]string{"dead-letters: group workers: errors.deadletterqueue.copy.record.enable is false; " +
			"oncemq group alter workers --config errors.deadletterqueue.copy.record.enable=true"}},
	"a group that is set to have no dead letters": {func(c cluster) { c.workers.Configs.set("errors.deadletterqueue.topic.name=!") },
		[]string{"dead-letters: group workers: it has no dead-letter topic; " +
			"oncemq group alter workers --delete-config errors.deadletterqueue.topic.name && oncemq group create workers --share --topic TOPIC"}},
	"a deleted dead-letter topic": {func(c cluster) { c.workers.DeadLettersMissing = true },
		[]string{"dead-letters: group workers: its dead-letter topic dlq.workers does not exist; oncemq group create workers --share --topic TOPIC"}},
	"the copier would undo a change of a group that reads a mirror": {func(c cluster) {
		c.payments.Mirror = &Mirror{}
		c.Groups = []Group{{Name: "copied", Topics: []string{"payments"}}, {Name: "local", Topics: []string{"receipts"}}}
	}, []string{
		"dead-letters: group copied: it does not keep its failed records",
		"dead-letters: group local: it has no dead-letter topic; oncemq group create local --share --topic receipts",
	}},
	"a topic that accepts no dead letters": {func(c cluster) { c.workers.DeadLettersDisabled = true },
		[]string{"dead-letters: group workers: its dead-letter topic has errors.deadletterqueue.group.enable=false; " +
			"oncemq topic alter dlq.workers --config errors.deadletterqueue.group.enable=true"}},
	"a hidden dead-letter topic": {func(c cluster) { c.workers.DeadLettersErr = errDenied }, []string{"dead-letters? group workers: denied"}},
	"groups that are unknown": {func(c cluster) {
		c.GroupsErrs = []error{nil, errors.New("no coordinator")}
		c.workers.Configs = Configs{Err: errDenied}
	}, []string{"dead-letters? no coordinator", "dead-letters? group workers: denied",
		"earlier-defaults? no coordinator", "earlier-defaults? group workers: denied"}},

	"mirrors": {func(c cluster) {
		c.payments.Mirror = &Mirror{Problem: "the checkpoint is unknown", Err: errDenied}
		c.deadLetters.Mirror = &Mirror{Problem: "behind"}
	}, []string{`mirrors: topic dlq.workers: behind; oncemq mirror status --topics 'dlq\.workers'`, "mirrors? topic payments: denied"}},
	"mirrors that are unknown": {func(c cluster) { c.MirrorsErr = errDenied }, []string{"mirrors? denied"}},

	"ACLs are only audited": {func(c cluster) { c.ACLs.Mode = "audit" }, []string{"security: cluster: the ACL mode is audit; oncemq acl mode enforce"}},
	"anonymous super users": {func(c cluster) { c.ACLs.SuperUsers = []string{"User:ANONYMOUS"} },
		[]string{"security: cluster: clients without a login are super users"}},
	"ACLs that open the payments or the cluster": {func(c cluster) {
		c.allowEveryone(kmsg.ACLOperationAll, "*")
		c.allowEveryone(kmsg.ACLOperationRead, "payments")
		c.allowEveryone(kmsg.ACLOperationWrite, "pay").Pattern = kmsg.ACLResourcePatternTypePrefixed
		c.allowEveryone(kmsg.ACLOperationAlter, "kafka-cluster").Type = kmsg.ACLResourceTypeCluster
		c.allowEveryone(kmsg.ACLOperationRead, "dlq.workers").Host = "0.0.0.0/0"
	}, []string{
		"security: cluster: it has the ACL: allow User:* ALL on all topics",
		"security: cluster: it has the ACL: allow User:* READ on topic payments",
		"security: cluster: it has the ACL: allow User:* WRITE on topics with prefix pay",
		"security: cluster: it has the ACL: allow User:* ALTER on the cluster",
		"security: cluster: it has the ACL: allow User:* READ on topic dlq.workers from 0.0.0.0/0",
	}},
	"ACLs for everyone that are harmless": {func(c cluster) {
		c.allowEveryone(kmsg.ACLOperationDescribe, "*")
		c.allowEveryone(kmsg.ACLOperationAll, "receipts")
		c.allowEveryone(kmsg.ACLOperationAll, "pay")
		c.allowEveryone(kmsg.ACLOperationAll, "*").Host = "127.0.0.1"
		c.allowEveryone(kmsg.ACLOperationRead, "*").Type = kmsg.ACLResourceTypeGroup
		c.allowEveryone(kmsg.ACLOperationWrite, "*").Permission = kmsg.ACLPermissionTypeDeny
	}, nil},
	"ACLs that are unknown": {func(c cluster) { c.PublicACLsErr = errDenied }, []string{"security? denied"}},
	"an upgrade has begun": {func(c cluster) { c.Version = 5 },
		[]string{"cluster-version: cluster: its version is 5, and a node supports 6; oncemq cluster finalize", "earlier-defaults skipped"}},

	"topics keep earlier defaults": {func(c cluster) {
		c.payments.Configs.set("dedup.header.match=exact? dedup.window.ms=86400000?")
		c.receipts.Configs.set("producer.sequence.reuse=acknowledge? dedup.missing=store?")
		c.offsets.Configs.set("producer.sequence.reuse=acknowledge?")
	}, []string{
		"earlier-defaults: topic payments: it keeps dedup.header.match=exact, dedup.window.ms=86400000" +
			alter + "dedup.header.match=ignore-case --config dedup.window.ms=2592000000",
		"earlier-defaults: topic receipts: it keeps producer.sequence.reuse=acknowledge; " +
			"oncemq topic alter receipts --config producer.sequence.reuse=reject",
	}},
	"earlier values that are chosen, or still the default": {func(c cluster) {
		c.payments.Configs.set("dedup.header.match=exact!")
		c.receipts.Configs.set("dedup.by=key! dedup.window.ms=86400000?")
		c.workers.Configs.set("share.delivery.count.limit=5?")
	}, nil},
	"a share group keeps earlier defaults": {func(c cluster) { c.workers.Configs.set("share.auto.offset.reset=latest?") },
		[]string{"earlier-defaults: group workers: it keeps share.auto.offset.reset=latest; " +
			"oncemq group alter workers --config share.auto.offset.reset=earliest"}},
	"a share group that never gives up needs no dead letters": {func(c cluster) {
		c.workers.Configs = configs("share.delivery.count.limit=-1?")
	}, nil},

	"a node is down": {func(c cluster) { c.Nodes[1] = Node{ID: 2, Configs: Configs{Err: ErrNodeDown}} },
		notChecked("node 2: it is down", "sequence-reuse min-insync cluster-version")},
	"the cluster may not be described": {func(c cluster) { c.Nodes, c.ClusterErr, c.ACLsErr = nil, errDenied, errDenied },
		notChecked("denied", "sequence-reuse replicas min-insync security cluster-version earlier-defaults")},
	"topics are hidden": {func(c cluster) { c.TopicsErrs = []error{errDenied} },
		notChecked("denied", "payment-keys key-settings missing-keys key-window idempotence sequence-reuse retention replicas min-insync mirrors earlier-defaults")},
	"the settings of topics are unknown": {func(c cluster) {
		c.payments.Configs = Configs{Err: errDenied}
		c.receipts.Configs = Configs{Err: errDenied}
	}, slices.Concat(notChecked("topic payments: denied", "payment-keys"),
		notChecked("topic payments and 1 more: denied", "key-settings missing-keys key-window idempotence sequence-reuse retention min-insync earlier-defaults"))},
	"the metadata is outdated": {func(c cluster) { c.Outdated = errors.New("old") }, notChecked("old", strings.Join(Names(), " "))},
	"nothing is known":         {func(c cluster) { *c.Snapshot = Snapshot{Err: errors.New("Kafka")} }, notChecked("Kafka", strings.Join(Names(), " "))},
}

func TestJudge(t *testing.T) {
	for name, c := range judgeCases {
		t.Run(name, func(t *testing.T) {
			cluster := safeCluster()
			c.change(cluster)
			if got := summarize(t, Judge(cluster.Snapshot, Options{})); !slices.Equal(got, c.want) {
				t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(c.want, "\n"))
			}
		})
	}
}

func TestOptionsSkipChecksAndCompleteCommands(t *testing.T) {
	c := safeCluster()
	c.ACLs.Mode = "off"
	c.payments.Configs.set("retention.ms=1000")
	c.MirrorsErr = errDenied

	got := summarize(t, Judge(c.Snapshot, Options{Skip: []string{"retention", "mirrors"}, Flags: "--profile standby"}))
	want := []string{"retention skipped", "mirrors skipped", "security: cluster: the ACL mode is off; oncemq acl mode enforce --profile standby"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A broker leaves an unknown setting out of its response, and a check would then see the default.
func TestRequestedSettingsExist(t *testing.T) {
	for _, c := range []struct {
		names []string
		known []settings.Setting
	}{{NodeSettings, settings.Brokers()}, {TopicSettings, settings.Topics()}, {GroupSettings, settings.Groups()}} {
		for _, name := range c.names {
			if !slices.ContainsFunc(c.known, func(s settings.Setting) bool { return s.Name == name }) {
				t.Errorf("there is no setting %s", name)
			}
		}
	}
}
