package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Regression test for duplicates after a leader change (AutoMQ/automq issue 437). With five batches
// in flight, the leader is killed, transfers leadership or is stopped after the second response.
// Retried on the new leader, all five succeed, keep their offsets and are stored once.
func TestPipelineRetriedAfterFailoverIsStoredOnce(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	topic := replicatedTopic(t, c, nil)
	// With the preferred leader killed in the first round, the second round has a transfer to do.
	electPreferredLeader(t, c, topic, 0)
	awaitFullISR(t, c, topic)
	p := newClusterProducer(t, c, topic)
	for round, change := range []func(leader int){
		func(leader int) {
			if err := c.Node(leader).Kill(); err != nil {
				t.Fatal(err)
			}
			p.retry(t, 5, leader)
			if err := c.Start(leader); err != nil {
				t.Fatal(err)
			}
		},
		func(leader int) {
			elected := dialNode(t, c, followerOf(t, c, topic)).ElectPreferredLeader(topic, 0)
			if elected != nil {
				t.Fatal(elected)
			}
			if next := leaderOf(t, c, topic, leader); next == leader {
				t.Fatal("leadership did not move to the preferred leader")
			}
		},
		func(leader int) {
			terminate(t, c.Node(leader))
			p.retry(t, 5, leader)
			if err := c.Start(leader); err != nil {
				t.Fatal(err)
			}
		},
	} {
		leader := leaderOf(t, c, topic)
		conn := dialNode(t, c, leader)
		p.next(5)
		if err := conn.SendAll(p.Last(5)...); err != nil {
			t.Fatal(err)
		}
		for i := range 2 {
			a, err := rawtest.ReceiveProduce(conn)
			if err != nil || a.Code != 0 || a.Base != batch.Offset(5*round+i) {
				t.Fatalf("batch %d = code %d offset %d, %v", 5*round+i, a.Code, a.Base, err)
			}
		}
		change(leader)
		p.retry(t, 5)
		p.retry(t, 5)
		awaitFullISR(t, c, topic)
		p.mustHold(t)
	}
}

// followerOf returns a node that does not lead partition 0 and is not in others.
func followerOf(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, others ...int) int {
	t.Helper()
	leader := leaderOf(t, c, topic)
	for node := range c.Nodes() {
		if node != leader && !slices.Contains(others, node) {
			return node
		}
	}
	t.Fatal("no eligible follower")
	return -1
}

// electPreferredLeader retries a preferred leader election until that replica leads the partition.
func electPreferredLeader(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, partition int32) {
	t.Helper()
	const codeElectionNotNeeded = 84
	conn := dialNode(t, c, 0)
	eventually(t, func() (bool, string) {
		err := conn.ElectPreferredLeader(topic, partition)
		return err == nil || codeOf(err) == codeElectionNotNeeded, fmt.Sprint(err)
	})
}
