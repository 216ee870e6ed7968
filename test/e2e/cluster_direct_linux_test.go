//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const directMetric = "oncemq_disk_direct_written_bytes_total"

// storeLarge stores batches of one large record each, and returns their values.
func storeLarge(t *testing.T, conn *rawclient.Client, topic rawclient.Topic, count int) (values [][]byte) {
	t.Helper()
	for i := range count {
		value := bytes.Repeat(fmt.Appendf(nil, "%d,", i), 40_000)
		if a := produce(t, conn, topic, rawclient.Plain(value).Bytes()); a.Code != 0 {
			t.Fatalf("produce = %+v, want success", a)
		}
		values = append(values, value)
	}
	return values
}

// Followers write large batches past the page cache, and the leader does not. After all nodes are
// killed, the followers alone serve every batch.
func TestFollowersServeWhatTheyWroteDirectly(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance}})
	topic := replicatedTopic(t, c, map[string]string{"min.insync.replicas": "3"})
	leader := leaderOf(t, c, topic)
	values := storeLarge(t, dialNode(t, c, leader), topic, 20)

	for node := range c.Nodes() {
		if direct := brokerMetric(t, c.Node(node), directMetric); (direct > 0) == (node == leader) {
			t.Errorf("node %d has written %v bytes directly, and node %d leads", node+1, direct, leader+1)
		}
	}
	for node := range c.Nodes() {
		noError(t, c.Node(node).Kill())
	}

	followers := []int{(leader + 1) % 3, (leader + 2) % 3}
	for _, node := range followers {
		if code, out := runToEnd(t, "check-data", c.Config(node).Data); code != 0 {
			t.Errorf("check-data of node %d exits with %d:\n%s", node+1, code, out)
		}
		noError(t, c.Start(node))
	}
	leaderOf(t, c, topic, leader)

	got := runKcat(t, nil, "-C", "-e", "-q", "-b", c.Addr(followers[0]), "-t", topic.Name, "-f", "%s")
	if want := bytes.Join(values, nil); !bytes.Equal(got, want) {
		t.Errorf("kcat read %d bytes that differ from the %d acknowledged ones", len(got), len(want))
	}

	noError(t, c.Start(leader))
	awaitNodes(t, c)
	awaitFullISR(t, c, topic)
}

// A consumer that reads from a follower would otherwise get each batch from the disk.
func TestFollowerWithConsumerKeepsPageCache(t *testing.T) {
	t.Parallel()
	c, r := startRackConsumer(t)
	r.readFrom(nearNode)
	leader := leaderOf(t, c, r.topic)
	other := 1 - leader
	storeLarge(t, dialNode(t, c, leader), r.topic, 20)

	eventually(t, func() (bool, string) {
		return brokerMetric(t, c.Node(other), directMetric) > 0, "the follower without a consumer has not written directly"
	})
	if direct := brokerMetric(t, c.Node(nearNode), directMetric); direct > 0 {
		t.Errorf("the follower with a consumer has written %v bytes directly", direct)
	}
}
