//go:build integration

package broker_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// The results of describeDefaults.
const (
	earlierDefaults = "latest 5 read_uncommitted 0"
	currentDefaults = "earliest -1 read_committed 5000"
)

// withVersion runs a test on three nodes at a cluster version, with transactions and no group configs.
func withVersion(t *testing.T, version metadata.Version, test func(*testing.T, *shareCluster)) {
	synctest.Test(t, func(t *testing.T) {
		settings := brokertest.Settings("transactions.enable=true", "transaction.state.log.num.partitions=1")
		c := &shareCluster{pipeCluster: startOnPipes(t, 3, settings, func(_ int, cfg *broker.Config) { cfg.OldestVersion = version == metadata.VersionMin })}
		c.kafka = c.client()
		c.admin = kadm.NewClient(c.kafka)
		test(t, c)
	})
}

func (c *shareCluster) finalize(version metadata.Version) {
	c.t.Helper()
	c.must(c.Broker(1).Node().FinalizeTo(c.t.Context(), version, nil))
}

// produceAborted writes a record to partition 0 in a transaction, and aborts that.
func (c *shareCluster) produceAborted(value string) {
	c.t.Helper()
	client := c.client(kgo.TransactionalID(value))
	c.must(client.BeginTransaction())
	c.produce(client, kgo.StringRecord(value))
	c.must(client.EndTransaction(c.t.Context(), kgo.TryAbort))
}

// receive has a member of a group accept records for 20 s, and returns their sorted values.
func (c *shareCluster) receive(group string) string {
	client := c.client(kgo.ShareGroup(group), kgo.ConsumeTopics(queueTopic))
	defer client.Close()

	var values []string
	c.poll(client, 20*time.Second, func(r *kgo.Record) {
		values = append(values, string(r.Value))
		r.Ack(kgo.AckAccept)
	})
	return strings.Join(slices.Sorted(slices.Values(values)), " ")
}

func (c *shareCluster) wantReceived(group, want string) {
	c.t.Helper()
	if got := c.receive(group); got != want {
		c.t.Fatalf("group %s received %q, want %q", group, got, want)
	}
}

// describeDefaults returns what a node says about a group's start, delivery limit, isolation level and
// delay, none of which may be an override.
func (c *shareCluster) describeDefaults(node int, group string) string {
	c.t.Helper()
	names := []string{"share.auto.offset.reset", "share.delivery.count.limit", "share.isolation.level", "share.retry.backoff.ms"}
	req := kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, ConfigNames: names},
	}}
	resp, err := req.RequestWith(c.t.Context(), c.kafka.Broker(node))
	if err != nil || resp.Resources[0].ErrorCode != 0 {
		return fmt.Sprint(cmp.Or(err, kerr.ErrorForCode(resp.Resources[0].ErrorCode)))
	}

	var values []string
	for _, config := range resp.Resources[0].Configs {
		if config.Source != kmsg.ConfigSourceDefaultConfig {
			c.t.Errorf("%s of group %s has the source %v, want the default", config.Name, group, config.Source)
		}
		values = append(values, *config.Value)
	}
	return strings.Join(values, " ")
}

func (c *shareCluster) wantDefaults(group, want string) {
	c.t.Helper()
	for node := 1; node <= 3; node++ {
		if got := c.describeDefaults(node, group); got != want {
			c.t.Fatalf("node %d describes group %s as %q, want %q", node, group, got, want)
		}
	}
}

func TestShareGroupThatAWorkerCreatesIsSafe(t *testing.T) {
	withVersion(t, metadata.Version6, func(t *testing.T, c *shareCluster) {
		c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.produceValues("failing", "invalid")
		c.produceAborted("aborted")
		c.produceValues("valid")

		var failures []time.Time
		var others []string
		worker := c.client(kgo.ShareGroup(shareGroup), kgo.ConsumeTopics(queueTopic))
		c.poll(worker, 37*time.Minute, func(r *kgo.Record) {
			switch string(r.Value) {
			case "failing":
				failures = append(failures, time.Now())
				r.Ack(kgo.AckRelease)
				return
			case "invalid":
				r.Ack(kgo.AckReject)
			default:
				r.Ack(kgo.AckAccept)
			}
			others = append(others, string(r.Value))
		})

		if want := []string{"invalid", "valid"}; !slices.Equal(others, want) || len(failures) <= 10 {
			t.Fatalf("got %q and %d attempts of the failing record, want %q and more than 10", others, len(failures), want)
		}
		for i := range len(failures) - 1 {
			// Jitter adds up to a fifth, and the release can wait for the client's fetch in flight.
			want := min(5*time.Second<<i, 5*time.Minute)
			if got := failures[i+1].Sub(failures[i]); got < want || got > want+want/5+10*time.Second {
				t.Errorf("the delay after attempt %d is %v, want %v", i+1, got, want)
			}
		}
		c.wantDefaults(shareGroup, currentDefaults)
	})
}

func TestShareGroupKeepsItsDefaultsUntilItIsDeleted(t *testing.T) {
	withVersion(t, metadata.Version5, func(t *testing.T, c *shareCluster) {
		c.create(queueTopic, [][]int32{{1, 2, 3}})
		c.produceValues("old")
		c.wantDefaults("new", earlierDefaults)

		// One group has a position, and the other has only subscribed.
		c.wantReceived("started", "")
		c.heartbeat("m", 0)
		c.heartbeat("m", -1)

		c.finalize(metadata.Version6)
		c.finalize(metadata.Version6)
		c.wantReceived("new", "old")
		for node := 1; node <= 3; node++ {
			c.Restart(node)
			pass(10 * time.Second)
		}
		c.kafka = c.client()
		c.wantDefaults("started", earlierDefaults)
		c.wantDefaults(shareGroup, earlierDefaults)
		c.wantDefaults("new", currentDefaults)
		c.wantDefaults("absent", currentDefaults)

		c.wantReceived(shareGroup, "")
		c.produceAborted("aborted")
		c.produceValues("valid")
		c.wantReceived("started", "aborted valid")
		c.wantReceived(shareGroup, "aborted valid")
		c.wantReceived("new", "valid")

		// The older group still gives a record up after five attempts without a delay.
		c.produceValues("failing")
		attempts := 0
		worker := c.client(kgo.ShareGroup("started"), kgo.ConsumeTopics(queueTopic), kgo.FetchMaxWait(100*time.Millisecond))
		c.poll(worker, 15*time.Second, func(r *kgo.Record) {
			attempts++
			r.Ack(kgo.AckRelease)
		})
		worker.Close()
		if attempts != 5 {
			t.Errorf("the older group has made %d attempts, want 5", attempts)
		}

		_, err := c.admin.DeleteGroup(t.Context(), "started")
		c.must(err)
		c.wantDefaults("started", currentDefaults)
		c.wantReceived("started", "failing old valid")
	})
}
