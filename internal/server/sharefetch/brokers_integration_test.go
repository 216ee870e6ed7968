//go:build integration || race

package sharefetch_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// member_test.go explains the texts of requests and responses.

// lockDuration is the default of share.record.lock.duration.ms.
const lockDuration = 30 * time.Second

// cluster is real brokers in virtual time, with the topic t of one partition. Group g starts at the
// earliest offset.
type cluster struct {
	*brokertest.Cluster
	t       *testing.T
	network *memnet.Network
	client  *kgo.Client
	admin   *kadm.Client
	topic   string
}

func runCluster(t *testing.T, nodes int, f func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, network: memnet.New(), topic: "t"}
		c.Cluster = brokertest.Start(t, nodes,
			brokertest.OnNetwork(c.network),
			brokertest.Settings("wal.bytes=0", "offsets.topic.num.partitions=1", "transactions.enable=true",
				"transaction.state.log.num.partitions=1", "log.retention.check.interval.ms=10000",
				"disk.low.water.bytes=4194304", "disk.reserve.bytes=65536"),
			func(node int, cfg *broker.Config) { cfg.Listen = fmt.Sprint("127.0.0.1:", 9090+node) })

		c.client = c.newClient()
		c.admin = kadm.NewClient(c.client)
		_, err := c.admin.CreateTopic(t.Context(), 1, int16(nodes), nil, "t")
		c.must(err)
		c.configure("share.retry.backoff.ms", "0")
		f(t, c)
	})
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) dial(ctx context.Context, _, address string) (net.Conn, error) {
	return c.network.Dialer("")(ctx, address)
}

func (c *cluster) newClient(options ...kgo.Opt) *kgo.Client {
	c.t.Helper()
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(c.Addr(1)), kgo.Dialer(c.dial),
		kgo.DefaultProduceTopic("t"), kgo.MetadataMinAge(100*time.Millisecond), kgo.DisableClientMetrics())...)
	c.must(err)
	c.t.Cleanup(client.Close)
	return client
}

// alter changes one setting, and gives all nodes the time to apply it.
func (c *cluster) alter(kind kmsg.ConfigResourceType, resource, name, value string) {
	c.t.Helper()
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kind,
		ResourceName: resource,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}}
	resp, err := req.RequestWith(c.t.Context(), c.client)
	c.must(err)
	c.must(kerr.ErrorForCode(resp.Resources[0].ErrorCode))
	elapse(time.Second)
}

func (c *cluster) configure(name, value string) {
	c.t.Helper()
	c.alter(kmsg.ConfigResourceTypeGroupConfig, "g", name, value)
}

func (c *cluster) produce(records int) { c.produceWith(c.client, records) }

func (c *cluster) produceWith(client *kgo.Client, records int) {
	c.t.Helper()
	batch := make([]*kgo.Record, records)
	for i := range batch {
		batch[i] = kgo.StringRecord(strconv.Itoa(i))
	}
	c.must(client.ProduceSync(c.t.Context(), batch...).FirstErr())
}

func (c *cluster) describeTopic() kadm.TopicDetail {
	c.t.Helper()
	elapse(200 * time.Millisecond) // the client caches metadata
	topics, err := c.admin.ListTopics(c.t.Context(), "t")
	c.must(err)
	return topics["t"]
}

// member joins group g, and returns a member that is connected to the partition's leader.
func (c *cluster) member(id string) *member {
	c.t.Helper()
	req := kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: id, SubscribedTopicNames: []string{"t"}}
	resp, err := req.RequestWith(c.t.Context(), c.client)
	c.must(err)
	c.must(kerr.ErrorForCode(resp.ErrorCode))

	topic := c.describeTopic()
	conn, err := c.dial(c.t.Context(), "", c.Addr(int(topic.Partitions[0].Leader)))
	c.must(err)
	client := kafkatest.NewClient(c.t, conn)
	c.t.Cleanup(client.Close)
	return newMember(client, topic.ID, id)
}

// consumer returns franz-go's share consumer for group g.
func (c *cluster) consumer(options ...kgo.Opt) *kgo.Client {
	return c.newClient(append(options, kgo.ShareGroup("g"), kgo.ConsumeTopics(c.topic))...)
}

// drain accepts records until none has come for ten seconds.
func (c *cluster) drain(consumer *kgo.Client) (records []*kgo.Record) {
	for {
		ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
		fetches := consumer.PollFetches(ctx)
		idle := ctx.Err() != nil
		cancel()
		if idle && fetches.NumRecords() == 0 {
			return records
		}

		if err := fetches.Err(); err != nil {
			c.t.Error(err)
			return records
		}
		records = append(records, fetches.Records()...)
		consumer.MarkAcks(kgo.AckAccept)
	}
}

// wantRemaining checks the records that a new consumer gets.
func (c *cluster) wantRemaining(want string) {
	c.t.Helper()
	consumer := c.consumer()
	defer consumer.Close()
	if got := formatRecords(c.drain(consumer)); got != want {
		c.t.Errorf("remaining records = %q, want %q", got, want)
	}
}

func formatRecords(records []*kgo.Record) string {
	slices.SortFunc(records, func(a, b *kgo.Record) int { return int(a.Offset - b.Offset) })

	var ranges []string
	for len(records) > 0 {
		first, n := records[0], 1
		for n < len(records) && records[n].Offset == first.Offset+int64(n) && records[n].DeliveryCount() == first.DeliveryCount() {
			n++
		}
		ranges = append(ranges, formatDelivery(first.Offset, records[n-1].Offset, int(first.DeliveryCount())))
		records = records[n:]
	}
	return strings.Join(ranges, ", ")
}

func (c *cluster) wantStartOffset(want int64) {
	c.t.Helper()
	req := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g"}}}
	resp, err := req.RequestWith(c.t.Context(), c.client)
	c.must(err)
	if got := resp.Groups[0].Topics[0].Partitions[0].StartOffset; got != want {
		c.t.Errorf("start offset = %d, want %d", got, want)
	}
}

func (c *cluster) disk() *memfs.FS { return c.Config(1).FS.(*memfs.FS) }

// cutPower restarts node 1 with only what it has synced.
func (c *cluster) cutPower() {
	synced := c.disk().CrashClone(0, rand.New(rand.NewPCG(1, 1)))
	c.Stop(1)
	c.Config(1).FS = synced
	c.Restart(1)
}

func TestConsumersGetEachRecordOnce(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *cluster) {
		c.produce(3000)

		var consuming sync.WaitGroup
		received := make([][]*kgo.Record, 4)
		for i := range received {
			consumer := c.consumer(kgo.ShareMaxRecords(int32(10+100*i)), kgo.ShareMaxRecordsStrict())
			consuming.Go(func() { received[i] = c.drain(consumer) })
		}
		consuming.Wait()

		if got := formatRecords(slices.Concat(received...)); got != "offsets 0-2999 (attempt 1)" {
			t.Errorf("records = %q, want each once", got)
		}
		c.wantStartOffset(3000)
	})
}

func TestEveryDeliveryIsCountedAcrossPowerCuts(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.produce(3)
		c.member("a").fetch("partition 0", "partition 0: offsets 0-2 (attempt 1)")
		c.cutPower()

		m := c.member("a")
		m.fetch("partition 0", "partition 0: offsets 0-2 (attempt 2)")
		m.ack("partition 0: accept offset 1", noError)
		c.cutPower()
		c.wantRemaining("offset 0 (attempt 3), offset 2 (attempt 3)")
	})
}

func TestOnlyTheHolderOfALockIsConfirmed(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.produce(1)
		slow := c.member("a")
		slow.fetch("partition 0", "partition 0: offset 0 (attempt 1)")
		elapse(lockDuration)

		fast := c.member("b")
		fast.fetch("partition 0", "partition 0: offset 0 (attempt 2)")
		slow.ack("partition 0: accept offset 0", "partition 0: INVALID_RECORD_STATE")
		fast.ack("partition 0: accept offset 0", noError)
		c.wantStartOffset(1)

		slow.ack("partition 0: accept offset 0", "partition 0: INVALID_RECORD_STATE")
		fast.ack("partition 0: accept offset 0", "partition 0: INVALID_RECORD_STATE")
	})
}

func TestSlowRecordTakesOneLock(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.produce(5000)
		slow := c.member("a").limit(1)
		slow.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		c.wantRemaining("offsets 1-4999 (attempt 1)")
		c.wantStartOffset(0)
		slow.ack("partition 0: accept offset 0", noError)
		c.wantStartOffset(5000)
	})
}

func TestLatestOffsetIsStoredByTheFirstJoin(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.configure("share.auto.offset.reset", "latest")
		c.produce(2)
		c.wantRemaining(nothing)

		c.produce(2)
		c.cutPower()
		c.wantRemaining("offsets 2-3 (attempt 1)")
	})
}

func TestDeletedRecordsOfTheFirstBatchAreNotDelivered(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.produce(10)
		m := c.member("a").limit(2)
		m.fetch("partition 0", "partition 0: offsets 0-1 (attempt 1)")
		m.Close()

		var offsets kadm.Offsets
		offsets.AddOffset("t", 0, 4, -1)
		deleted, err := c.admin.DeleteRecords(t.Context(), offsets)
		c.must(err)
		c.must(deleted.Error())
		c.wantRemaining("offsets 4-9 (attempt 1)")
	})
}

func TestRecordsOfALostConsumerReturnAndTheAttemptCounts(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.configure("share.delivery.count.limit", "3")
		c.produce(1)

		closing := c.consumer()
		if got := formatRecords(closing.PollFetches(t.Context()).Records()); got != "offset 0 (attempt 1)" {
			t.Errorf("records = %q, want the first delivery", got)
		}
		closing.Close()

		disconnecting := c.member("a")
		disconnecting.fetch("partition 0", "partition 0: offset 0 (attempt 2)")
		disconnecting.Close()

		c.member("b").fetch("partition 0", "partition 0: offset 0 (attempt 3)")
		elapse(lockDuration + time.Second)
		c.wantStartOffset(1)
		c.wantRemaining(nothing)
	})
}

// A node that stops closes its connections, which says nothing about the members or their records.
func TestShutdownExhaustsNoRecord(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.configure("share.delivery.count.limit", "2")
		c.produce(1)
		m := c.member("a")
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")
		m.fetch("partition 0: release offset 0", "partition 0: offset 0 (attempt 2)")

		c.Stop(1)
		c.Restart(1)
		c.wantRemaining("offset 0 (attempt 3)")
	})
}

func TestRemovedMemberUsesTheOldStateUntilTheNextJoin(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.produce(3)
		removed := c.member("a").limit(1)
		removed.fetch("partition 0", "partition 0: offset 0 (attempt 1)")
		leave := kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: "a", MemberEpoch: -1}
		_, err := leave.RequestWith(t.Context(), c.client)
		c.must(err)

		reset := kmsg.AlterShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
			{Topic: "t", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: 0}}},
		}}
		resp, err := reset.RequestWith(t.Context(), c.client)
		c.must(err)
		c.must(kerr.ErrorForCode(resp.ErrorCode))
		removed.fetch("partition 0: accept offset 0", "partition 0: offset 1 (attempt 1)")

		c.wantRemaining("offsets 0-2 (attempt 1)")
		removed.ack("partition 0: accept offset 1", "partition 0: INVALID_RECORD_STATE")
	})
}

func TestLostResponses(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.produce(4)
		m := c.member("a").limit(2)
		m.fetch("partition 0", "partition 0: offsets 0-1 (attempt 1)")

		m.Send(m.fetchRequest("partition 0: accept offset 0"))
		elapse(100 * time.Millisecond)
		m.Close()
		c.wantRemaining("offsets 1-3 (attempt 2)")
	})
}

func TestLeaderChangeReturnsLockedRecordsEvenAtTheDeliveryLimit(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *cluster) {
		c.configure("share.delivery.count.limit", "2")
		c.produce(2)
		m := c.member("a")
		m.fetch("partition 0", "partition 0: offsets 0-1 (attempt 1)")
		m.fetch("partition 0: accept,release offsets 0-1", "partition 0: offset 1 (attempt 2)")

		// The isolated leader cannot commit the acknowledgment.
		old := c.Config(int(c.describeTopic().Partitions[0].Leader)).PeerListen
		c.network.Isolate(old)
		m.ack("partition 0: accept offset 1", "partition 0: NOT_LEADER")
		elapse(5 * time.Second)
		c.network.Reconnect(old)
		c.wantRemaining("offset 1 (attempt 3)")
	})
}

func TestFullDisk(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		setFree := func(bytes int64) {
			c.disk().SetCapacity(1 << 40)
			free, capacity, err := c.disk().Space("/")
			c.must(err)
			c.disk().SetCapacity(capacity - free + bytes)
			elapse(2 * time.Second)
		}

		c.produce(3)
		m := c.member("a").limit(1)
		m.fetch("partition 0", "partition 0: offset 0 (attempt 1)")

		// Below the low-water mark, producers are rejected and members go on.
		setFree(3 << 20)
		produced := kafkatest.Ask[*kmsg.ProduceResponse](m.Client, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		if code := produced.Topics[0].Partitions[0].ErrorCode; code != kerr.KafkaStorageError.Code {
			t.Errorf("Produce: code = %d, want KAFKA_STORAGE_ERROR", code)
		}
		m.fetch("partition 0: accept offset 0", "partition 0: offset 1 (attempt 1)")

		setFree(0)
		m.fetch("partition 0: accept offset 1", "partition 0: acknowledgment error KAFKA_STORAGE_ERROR")

		setFree(1 << 30)
		m.fetch("partition 0: accept offset 1", "partition 0: offset 2 (attempt 1)")
	})
}

func TestRetentionPassesUnfinishedRecords(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.produce(5)
		m := c.member("a").limit(2)
		m.fetch("partition 0", "partition 0: offsets 0-1 (attempt 1)")
		m.Close()

		c.alter(kmsg.ConfigResourceTypeTopic, "t", "retention.ms", "60000")
		elapse(3 * time.Minute)
		c.wantStartOffset(5)
		c.produce(1)
		c.wantRemaining("offset 5 (attempt 1)")
	})
}

func TestReadCommittedSkipsAbortedTransactions(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.configure("share.isolation.level", "read_committed")
		producer := c.newClient(kgo.TransactionalID("x"))
		for _, commit := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
			c.must(producer.BeginTransaction())
			c.produceWith(producer, 2)
			c.must(producer.EndTransaction(t.Context(), commit))
		}
		c.must(producer.BeginTransaction())
		c.produceWith(producer, 2)

		c.wantRemaining("offsets 0-1 (attempt 1), offsets 6-7 (attempt 1)")
		c.wantStartOffset(9)
	})
}

// Share frames in a coordinator's own log do not disturb the coordinator that loads it.
func TestGroupReadsAnInternalTopic(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, c *cluster) {
		c.produce(2)
		c.member("a").fetch("partition 0", "partition 0: offsets 0-1 (attempt 1)")

		c.topic = metadata.OffsetsTopic
		consumer := c.consumer()
		if records := c.drain(consumer); len(records) == 0 {
			t.Error("got no records")
		}
		consumer.Close()

		c.topic = "t"
		c.cutPower()
		c.wantRemaining("offsets 0-1 (attempt 2)")
	})
}
