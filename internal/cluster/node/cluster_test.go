package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestBootstrapKeepsIdentityAcrossRestarts(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 2, 3, 5} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testBootstrap(t, count) })
		})
	}
}

func testBootstrap(t *testing.T, count int) {
	c := nodetest.StartCluster(t, count)
	id := c.Node(1).ClusterID()
	var blocks []batch.ProducerID
	for restart := range 3 {
		for nodeID, n := range c.All() {
			if n.ClusterID() != id || n.NodeID() != nodeID {
				t.Errorf("restart %d: node %d is node %d of cluster %s", restart, nodeID, n.NodeID(), n.ClusterID())
			}
			blocks = append(blocks, nodetest.ProducerID(t, n)>>32)
			nodetest.Eventually(t, "all brokers", func() bool { return len(n.Brokers()) == count })
		}
		c.StopAll()
		c.StartAll()
	}
	c.StopAll()
	slices.Sort(blocks)
	if different := len(slices.Compact(slices.Clone(blocks))); different != len(blocks) {
		t.Errorf("producer ID blocks = %v, want no duplicates", blocks)
	}
}

func TestTopicChangesReachAllNodes(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		for _, id := range c.IDs() {
			topic := c.Create(id, nodetest.NewTopic(fmt.Sprintf("topic%d", id), 3, -1))
			for peer, n := range c.All() {
				seen := c.AwaitTopic(peer, topic.Name)
				for p := range int32(3) {
					if l := seen.Partitions[p].Replicas; len(l) != 3 {
						t.Errorf("replicas = %v, want 3", l)
					}
					if took := nodetest.Eventually(t, "a leader", func() bool { return n.Leadership(seen, p).Ready }); took > time.Second {
						t.Errorf("node %d learned the leader of %s/%d after %v, want at most 1s", peer, seen.Name, p, took)
					}
				}
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for id, n := range c.All() {
			topic := c.AwaitTopic(nodetest.NextOfThree(id), fmt.Sprintf("topic%d", id))
			if err := n.DeleteTopic(ctx, topic); err != nil {
				t.Error(err)
			}
			for _, other := range c.All() {
				nodetest.Eventually(t, "deletion", func() bool {
					_, there := other.Topics().ByName(topic.Name)
					return !there
				})
			}
		}
	})
}

// After the leader is killed, the new leader acknowledges retries with their original offsets.
func TestRetryAfterFailoverIsDeduplicated(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		id := nodetest.ProducerID(t, c.Node(1))
		first := c.Leader(topic, 0)
		for i := range int32(5) {
			if a := nodetest.ProduceAt(t, c.Node(first), topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Fatalf("batch %d: %+v", i, a)
			}
		}
		c.Kill(first)
		next := c.Leader(topic, 0)
		for i := range int32(5) {
			if a := nodetest.ProduceAt(t, c.Node(next), topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("retry of batch %d: %+v", i, a)
			}
		}
		if err := c.Start(first); err != nil {
			t.Fatal(err)
		}
	})
}

// Open waits for a majority until its context ends.
func TestStartWaitsForMajority(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		if err := c.Start(1); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("start without a majority: %v, want a timeout", err)
		}
		c.StartAll()
	})
}

// A waiting start logs the missing peers after 1 s and then every 10 s.
func TestStartLogsMissingPeers(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		c.StopAll()
		c.CollectLogs()
		if err := c.Start(1); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("start without a majority: %v, want a timeout", err)
		}
		logs := c.Log(1).String()
		if n := strings.Count(logs, `not_connected="node2:9192, node3:9192"`); n != 6 {
			t.Errorf("logged %d times in a minute, want 6:\n%s", n, logs)
		}
		c.StartAll()
		c.StopAll()
		if strings.Contains(c.Log(2).String(), "waiting") {
			t.Errorf("a start with all peers up logged a wait:\n%s", c.Log(2).String())
		}
	})
}
