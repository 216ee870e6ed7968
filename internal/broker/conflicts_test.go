package broker_test

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

const conflictTopic = metadata.ConflictsTopic

// conflictClient is a client of three nodes in virtual time.
type conflictClient struct {
	*adminclient.Client
	t       *testing.T
	brokers []*broker.Broker // by node ID - 1
	stop    func(node int)
}

// startConflictCluster returns a client of a super user. The broker defaults would lose conflicts.
func startConflictCluster(t *testing.T, settings ...string) conflictClient {
	c := startOnPipes(t, 3, brokertest.Settings(
		"super.users=User:admin", "log.cleanup.policy=compact", "message.max.bytes=1024", "log.retention.ms=1",
		"log.retention.bytes=1", "log.message.timestamp.before.max.ms=60000",
	), brokertest.Settings(settings...))
	return conflictClient{t: t, brokers: c.Brokers(), stop: c.Stop}.as("User:admin")
}

func (c conflictClient) as(user security.Principal, options ...kgo.Opt) conflictClient {
	client, err := kgo.NewClient(slices.Concat(adminclient.Options(), options, []kgo.Opt{
		kgo.SeedBrokers(request.NodeAddress(1)), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing(),
		kgo.ProducerBatchMaxBytes(80 << 20), kgo.MetadataMinAge(10 * time.Millisecond), kgo.DisableClientMetrics(),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) {
			id, _ := request.ParseNodeAddress(address)
			nc, err := c.brokers[id-1].Dial(ctx, request.NewHTTPSession(user, netip.IPv6Loopback()), address)
			if err != nil {
				return nil, &net.OpError{Op: "dial", Err: err}
			}
			return nc, nil
		}),
	})...)
	c.want("new client", err, nil)
	c.t.Cleanup(client.Close)
	c.Client = adminclient.New(client, adminclient.Timeouts{})
	return c
}

func (c conflictClient) want(what string, got, want error) {
	c.t.Helper()
	if !errors.Is(got, want) {
		c.t.Fatalf("%s: error = %v, want %v", what, got, want)
	}
}

func conflictConfigs(scope string) map[string]*string {
	return map[string]*string{
		"dedup.by": new("header"), "dedup.conflict": new("dead-letter"), "dedup.scope": &scope,
		"dedup.placement": new("spread"), "cleanup.policy": new("delete"), "max.message.bytes": new("50000000"),
	}
}

// create creates a topic, and lets all nodes learn its leaders. CreateTopics waits only until the
// node that serves it knows them, and the client may ask another one next.
func (c conflictClient) create(topic, scope string) metadata.ID {
	c.t.Helper()
	r, err := c.Admin.CreateTopic(c.t.Context(), 3, 3, conflictConfigs(scope), topic)
	c.want("create "+topic, err, nil)

	pass(time.Second)
	return metadata.ID(r.ID)
}

func (c conflictClient) delete(topic string) error {
	_, err := c.Admin.DeleteTopic(c.t.Context(), topic)
	return err
}

func (c conflictClient) alter(topic, name, value string) error {
	r, err := c.Admin.AlterTopicConfigs(c.t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	if err != nil {
		return err
	}
	return r[0].Err
}

func payment(partition int32, key, value string, headers ...kgo.RecordHeader) *kgo.Record {
	return &kgo.Record{Partition: partition, Value: []byte(value), Headers: append(headers, kgo.RecordHeader{Key: "idempotency-key", Value: []byte(key)})}
}

// produce sends the records of each partition as one batch.
func (c conflictClient) produce(topic string, records ...*kgo.Record) error {
	first := kgo.AbortingFirstErrPromise(c.Kafka)
	for _, r := range records {
		r.Topic = topic
		c.Kafka.Produce(c.t.Context(), r, first.Promise())
	}
	return errors.Join(c.Kafka.Flush(c.t.Context()), first.Err())
}

func (c conflictClient) page(a adminapi.ConflictsArguments) (adminapi.ConflictPage, error) {
	a.Limit, a.MaxBytes = cmp.Or(a.Limit, 100), cmp.Or(a.MaxBytes, 1<<20)
	return c.Conflicts(c.t.Context(), a)
}

// wantPages compares the values of all conflicts. A | separates pages, and a ~ marks a truncation.
func (c conflictClient) wantPages(a adminapi.ConflictsArguments, want string) (all []adminapi.Conflict) {
	c.t.Helper()
	var pages []string
	for more := true; more; {
		page, err := c.page(a)
		c.want("read conflicts", err, nil)
		var values []string
		for _, conflict := range page.Conflicts {
			values = append(values, string(conflict.Value)+map[bool]string{true: "~"}[conflict.Truncated])
		}
		all, pages = append(all, page.Conflicts...), append(pages, strings.Join(values, " "))
		a.From, more = page.Next, page.More
	}
	if got := strings.Join(pages, "|"); got != want {
		c.t.Fatalf("conflicts of %+v = %q, want %q", a, got, want)
	}
	return all
}

func (c conflictClient) wantConflicts(topic, want string) []adminapi.Conflict {
	c.t.Helper()
	return c.wantPages(adminapi.ConflictsArguments{Topic: topic}, want)
}

func (c conflictClient) consume(user security.Principal, topic string) kgo.Fetches {
	return c.as(user, kgo.ConsumeTopics(topic)).Kafka.PollFetches(c.t.Context())
}

func TestOneConflictAmongManyRecordsIsKeptOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		for scope, partition := range map[string]int32{"partition": 1, "topic": 2} {
			c.create(scope, scope)
			c.want("original", c.produce(scope, payment(1, "first", "1"), payment(1, "1000", "1")), nil)
			sent := time.Now().Add(-time.Second)
			for range 2 { // the second producer sends everything again
				records := make([]*kgo.Record, 2000)
				for i := range records {
					records[i] = payment(partition, fmt.Sprint(i), "2")
					records[i].Timestamp = sent
				}
				c.want("batch with a conflict", c.as("User:admin").produce(scope, records...), nil)
			}
			got := c.wantConflicts(scope, "2")[0]
			want := adminapi.Conflict{
				Position: got.Position, Received: max(got.Received, sent.UnixMilli()+1000), Partition: partition, Timestamp: sent.UnixMilli(),
				IdempotencyKey: []byte("1000"), Original: &adminapi.RecordLocation{Partition: 1, Offset: 1}, Value: []byte("2"),
				Headers: []adminapi.RecordHeader{{Name: []byte("idempotency-key"), Value: []byte("1000")}},
			}
			if !reflect.DeepEqual(got, want) {
				t.Errorf("scope %s: conflict = %+v, want %+v", scope, got, want)
			}
			consumer, stored := c.as("User:admin", kgo.ConsumeTopics(scope)), 0
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			for ctx.Err() == nil {
				stored += consumer.Kafka.PollFetches(ctx).NumRecords()
			}
			if cancel(); stored != 2001 {
				t.Errorf("scope %s: %d records, want 2001", scope, stored)
			}
		}
	})
}

func TestConflictsBelongToOneTopicID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		old := c.create("t", "partition")
		next := old // which has the same partition of the conflict topic
		next[0]++
		posing := kgo.RecordHeader{Key: "oncemq.conflict.topic.id", Value: base64.RawURLEncoding.AppendEncode(nil, next[:])}
		c.want("produce", c.produce("t", payment(0, "k", "1"), payment(0, "k", "2", posing)), nil)
		if got := c.wantConflicts("t", "2")[0].Headers; len(got) != 2 || string(got[0].Name) != posing.Key {
			t.Errorf("headers = %q, want the two that were sent", got)
		}
		n := c.brokers[0].Node()
		topic, _ := n.Topics().ByID(old)
		c.want("delete", c.delete("t"), nil)
		_, err := c.page(adminapi.ConflictsArguments{Topic: "t"})
		c.want("deleted topic", err, kerr.UnknownTopicOrPartition)
		if r := c.consume("User:admin", conflictTopic).Records()[0]; r.Headers[0].Key == posing.Key || r.Partition != deadletter.ConflictsPartition(next) {
			t.Errorf("stored conflict = %+v, want the producer's header under another name", r)
		}

		again := &metadata.CreateTopic{Name: "t", ID: next, Partitions: [][]int32{{1}}, Rules: topic.Rules, Settings: topic.Settings}
		c.want("create again", n.Execute(t.Context(), again), nil)
		c.wantConflicts("t", "")
		c.want("produce", c.as("User:admin").produce("t", payment(0, "k", "1"), payment(0, "k", "2")), nil)
		c.wantConflicts("t", "2")

		c.stop(int(n.Leadership(n.Topics().ConflictsTopic(), deadletter.ConflictsPartition(next)).Leader))
		c.wantConflicts("t", "2")
	})
}

// enforce allows everything to everyone, except that the user denied may not read the topic t.
func (c conflictClient) enforce() {
	rule := func(r acl.Resource, p security.Principal, op acl.Operation, permission acl.Permission) acl.ACL {
		return acl.ACL{Resource: r, Pattern: acl.Literal, Principal: p, Host: "*", Operation: op, Permission: permission}
	}
	c.want("create ACLs", c.brokers[0].Node().Execute(c.t.Context(), &metadata.CreateACLs{ACLs: []acl.ACL{
		rule(acl.Topic("*"), "User:*", acl.All, acl.Allow), rule(acl.Topic(conflictTopic), "User:*", acl.All, acl.Allow),
		rule(acl.Cluster, "User:*", acl.All, acl.Allow), rule(acl.Topic("t"), "User:denied", acl.Read, acl.Deny),
	}}), nil)
	c.want("enforce ACLs", c.brokers[0].Node().Execute(c.t.Context(), &metadata.SetACLMode{Mode: acl.Enforce}), nil)
	for _, b := range c.brokers {
		c.want("refresh", b.Node().Refresh(c.t.Context()), nil)
	}
}

func TestNoACLOpensTheConflictTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		c.enforce()
		app, denied := c.as("User:app"), c.as("User:denied")
		index := deadletter.ConflictsPartition(app.create("t", "topic"))
		app.want("produce", app.produce("t", payment(0, "k", "1"), payment(0, "k", "2")), nil)
		app.wantConflicts("t", "2")
		_, err := denied.page(adminapi.ConflictsArguments{Topic: "t"})
		c.want("read conflicts", err, kerr.TopicAuthorizationFailed)
		c.want("consume", c.consume("User:denied", conflictTopic).Err(), kerr.TopicAuthorizationFailed)
		c.want("alter", denied.alter(conflictTopic, "retention.ms", "1"), kerr.TopicAuthorizationFailed)
		c.want("delete", denied.delete(conflictTopic), kerr.TopicAuthorizationFailed)
		trim := kmsg.DeleteRecordsRequest{TimeoutMillis: 5000, Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: conflictTopic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: index, Offset: -1}}},
		}}
		trimmed, err := trim.RequestWith(t.Context(), app.Kafka.SeedBrokers()[0])
		c.want("send the trim", err, nil)
		c.want("trim", kerr.ErrorForCode(trimmed.Topics[0].Partitions[0].ErrorCode), kerr.TopicAuthorizationFailed)

		listed, err := c.Admin.ListTopicsWithInternal(t.Context())
		conflicts := listed[conflictTopic]
		if err != nil || !conflicts.IsInternal || len(conflicts.Partitions) != 8 || conflicts.Partitions.NumReplicas() != 3 {
			t.Fatalf("topic = %+v, %v; want an internal one with 8 partitions and 3 replicas", conflicts, err)
		}
		if listed, err := denied.Admin.ListTopicsWithInternal(t.Context()); err != nil || listed.Has(conflictTopic) {
			t.Errorf("topics of an ordinary user = %v, %v; want no %s", listed.Names(), err, conflictTopic)
		}
		fetch := kmsg.NewPtrFetchRequest()
		fetch.Topics = []kmsg.FetchRequestTopic{{TopicID: conflicts.ID, Partitions: []kmsg.FetchRequestTopicPartition{{Partition: index, CurrentLeaderEpoch: -1}}}}
		resp, err := fetch.RequestWith(t.Context(), denied.Kafka.Broker(int(conflicts.Partitions[index].Leader)))
		c.want("fetch", err, nil)
		c.want("fetch by ID", kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode), kerr.TopicAuthorizationFailed)

		trimmed, err = trim.RequestWith(t.Context(), c.Kafka)
		c.want("send the trim of a super user", err, nil)
		c.want("trim as a super user", kerr.ErrorForCode(trimmed.Topics[0].Partitions[0].ErrorCode), nil)
		app.want("produce after the trim", app.produce("t", payment(0, "k", "2"), payment(0, "k", "3")), nil)
		app.wantConflicts("t", "3") // the key of the trimmed conflict still holds
	})
}

func TestChangesOfTheConflictTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		ctx := t.Context()
		created, err := c.Admin.CreateTopics(ctx, 1, 3, conflictConfigs("topic"), "t", "u", "v")
		c.want("concurrent creations", errors.Join(err, created.Error()), nil)
		c.want("produce", c.produce(conflictTopic, payment(0, "k", "1")), kerr.InvalidTopicException)
		grown, err := c.Admin.CreatePartitions(ctx, 1, conflictTopic)
		c.want("add partitions", errors.Join(err, grown.Error()), kerr.InvalidTopicException)
		for name, value := range map[string]string{
			"cleanup.policy": "compact", "max.message.bytes": "2000", "message.timestamp.type": "CreateTime", "dedup.by": "none", "dedup.conflict": "dead-letter",
		} {
			c.want("alter "+name, c.alter(conflictTopic, name, value), kerr.InvalidConfig)
		}
		// AlterConfigs resets only a retention that is shorter than the initial one.
		for retention, reset := range map[string]func() (kadm.AlterConfigsResponses, error){
			"86400000": func() (kadm.AlterConfigsResponses, error) {
				return c.Admin.AlterTopicConfigsState(ctx, nil, conflictTopic)
			},
			"172800000": func() (kadm.AlterConfigsResponses, error) {
				return c.Admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: "retention.ms"}, {Op: kadm.DeleteConfig, Name: "dedup.by"}}, conflictTopic)
			},
		} {
			c.want("alter retention.ms", c.alter(conflictTopic, "retention.ms", retention), nil)
			_, err := reset()
			c.want("reset", errors.Join(err, c.brokers[0].Node().Refresh(ctx)), nil)
			if got, _ := c.brokers[0].Node().Topics().ByName(conflictTopic); !maps.Equal(got.Settings, metadata.ConflictsSettings()) {
				t.Errorf("settings after a reset = %v, want the initial ones", got.Settings)
			}
		}

		c.want("delete", c.delete(conflictTopic), nil)
		c.wantConflicts("t", "")
		_, err = c.Admin.CreateTopic(ctx, 1, 1, nil, "__dedup.conflicts")
		c.want("take the name", err, kerr.InvalidTopicException)
		c.want("produce", c.produce("t", payment(0, "k", "1"), payment(0, "k", "2")), nil)
		c.wantConflicts("t", "2")
	})
}

func TestOrdinaryTopicWithTheNameOfTheConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		c.enforce()
		ctx, app := t.Context(), c.as("User:app")
		auto := kmsg.MetadataRequest{AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: new(conflictTopic)}}}
		_, err := auto.RequestWith(ctx, app.Kafka)
		c.want("metadata", err, nil)
		created, err := app.Admin.CreateTopics(ctx, 1, 1, nil, conflictTopic, "plain")
		c.want("create", errors.Join(err, created.Error()), nil)
		c.want("alter", app.alter(conflictTopic, "max.message.bytes", "2000"), nil)
		c.want("produce", app.produce(conflictTopic, kgo.KeyStringRecord("k", "v")), nil)
		c.want("consume", c.consume("User:app", conflictTopic).Err(), nil)

		_, err = c.Admin.CreateTopic(ctx, 1, 1, conflictConfigs("topic"), "t")
		c.want("create a topic that keeps conflicts", err, kerr.InvalidConfig)
		created, err = c.Admin.ValidateCreateTopics(ctx, 1, 1, conflictConfigs("topic"), "t")
		c.want("validate a topic that keeps conflicts", errors.Join(err, created.Error()), kerr.InvalidConfig)
		c.want("keep conflicts", c.alter("plain", "dedup.conflict", "dead-letter"), kerr.InvalidConfig)
		c.want("delete", app.delete(conflictTopic), nil)
		c.want("keep conflicts", c.alter("plain", "dedup.conflict", "dead-letter"), nil)
		c.want("delete the internal topic", app.delete(conflictTopic), kerr.TopicAuthorizationFailed)
	})
}
