//go:build integration

package e2e

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// At the default level, the surviving nodes log a topic's creation, a rebalance, a failover and the
// topic's deletion.
func TestSurvivorsLogWhatHappened(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{
		noLeaderRebalance, "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1",
	}})
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	client := kafkatest.NewFranz(t, kgo.SeedBrokers(c.Addrs()...), kgo.ClientID("billing-1"))
	defer client.Close()
	if _, err := kadm.NewClient(client).CreateTopic(ctx, 3, 3, nil, "payments"); err != nil {
		t.Fatal(err)
	}
	consumeOneInGroup(ctx, t, c, client)
	all := []int{0, 1, 2}
	awaitLogLines(t, c, all,
		`INFO msg="consumer group rebalance started" group=billing reason="member joined" member_id=\S+ client_id=billing-1`,
		`INFO msg="consumer group rebalance completed" group=billing generation=1 members=1`,
		`INFO msg="consumer group is empty" group=billing`)

	victim := leaderOf(t, c, rawclient.Topic{Name: "payments"})
	if err := c.Node(victim).Kill(); err != nil {
		t.Fatal(err)
	}
	survivors := []int{(victim + 1) % 3, (victim + 2) % 3}
	for _, node := range survivors {
		awaitLogLines(t, c, []int{node},
			`INFO msg="topic created" topic=payments topic_id=\S+ partitions=3 replication_factor=3`,
			`WARN msg="peer is down: all connections lost" peer=\d`,
			`INFO msg="metadata leader changed" leader=\d term=\d+`,
			`INFO msg="partition leader changed" topic=payments partition=0 leader=\d leader_epoch=\d+ previous_leader=\d`)
	}
	awaitLogLines(t, c, survivors, `WARN msg="ISR shrank" topic=payments partition=0 isr=\d,\d removed=\d`)

	// The response waits for the killed node's metadata lease to expire; the log lines do not.
	admin, err := kgo.NewClient(kgo.SeedBrokers(c.Addr(survivors[0])))
	if err != nil {
		t.Fatal(err)
	}
	deleted := make(chan struct{})
	go func() {
		defer close(deleted)
		_, _ = kadm.NewClient(admin).DeleteTopic(ctx, "payments")
	}()
	defer func() { cancel(); <-deleted; admin.Close() }()
	for _, node := range survivors {
		awaitLogLines(t, c, []int{node}, `INFO msg="topic deleted" topic=payments topic_id=\S+ partitions=3`)
	}
	if err := c.Start(victim); err != nil {
		t.Fatal(err)
	}
	awaitNodes(t, c)
	if log := c.Node(victim).Output(); strings.Contains(log, "topic created") {
		t.Errorf("the restarted node logged old topics as new:\n%s", log)
	}
}

// consumeOneInGroup produces a record to payments, and consumes it in a group that it then leaves.
func consumeOneInGroup(ctx context.Context, t *testing.T, c *brokerproc.Cluster, producer *kgo.Client) {
	t.Helper()
	if err := producer.ProduceSync(ctx, &kgo.Record{Topic: "payments", Value: []byte("1")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	consumer := kafkatest.NewFranz(t, kgo.SeedBrokers(c.Addrs()...), kgo.ClientID("billing-1"),
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("payments"))
	defer consumer.Close()
	if err := consumer.PollFetches(ctx).Err(); err != nil {
		t.Fatal(err)
	}
}

// awaitLogLines waits until each pattern matches the log of at least one of the nodes.
func awaitLogLines(t *testing.T, c *brokerproc.Cluster, nodes []int, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		line := regexp.MustCompile(pattern)
		eventually(t, func() (bool, string) {
			var log string
			for _, node := range nodes {
				log += c.Node(node).Output()
			}
			return line.MatchString(log), fmt.Sprintf("no line matches %s in:\n%s", pattern, log)
		})
	}
}
