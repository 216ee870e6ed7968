//go:build integration || race

package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// awakeReplicas returns the number of replicas that are awake on the running nodes.
func awakeReplicas(c *nodetest.Cluster) (count int) {
	synctest.Wait()
	for _, n := range c.All() {
		if n != nil {
			awake, _ := n.Parts().Members.Scheduler.Counts()
			count += awake
		}
	}
	return count
}

// startSleeping starts three nodes with a topic, and waits until its partitions sleep.
func startSleeping(t *testing.T, partitions int32, configure func(*node.Config)) (*nodetest.Cluster, *metadata.Topic) {
	t.Helper()
	c := nodetest.StartClusterWith(t, 3, configure)
	topic := c.Create(1, nodetest.NewTopic("idle", partitions, 3))
	awaitSleep(c, topic, 1, 2, 3)
	return c, topic
}

// awaitSleep waits until all replicas sleep, and the first node sees each partition with a leader
// among isr and that ISR.
func awaitSleep(c *nodetest.Cluster, topic *metadata.Topic, isr ...int32) time.Duration {
	c.T.Helper()
	return nodetest.Eventually(c.T, "all partitions asleep", func() bool {
		return awakeReplicas(c) == 0 && ledBy(c, topic, isr)
	})
}

func ledBy(c *nodetest.Cluster, topic *metadata.Topic, isr []int32) bool {
	for i := range int32(len(topic.Partitions)) {
		if l := c.Node(1).Leadership(topic, i); !slices.Contains(isr, l.Leader) || !slices.Equal(l.InSync, isr) {
			return false
		}
	}
	return true
}

func electionsWon(c *nodetest.Cluster) (count int64) {
	for _, n := range c.All() {
		if n != nil {
			count += n.Leaders().ElectionsWon()
		}
	}
	return count
}

// The topic is large enough to be created in bulk.
func TestIdlePartitionsSleepUntilWritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, topic := startSleeping(t, 120, nil)
		defer c.StopAll()
		elections := electionsWon(c)
		for range 200 { // past the heartbeats, and past replica.lag.time.max.ms
			time.Sleep(time.Second)
			if awake := awakeReplicas(c); awake > 30 || !ledBy(c, topic, []int32{1, 2, 3}) {
				t.Fatalf("%d of 360 replicas are awake, or a partition is not in sync", awake)
			}
		}
		if now := electionsWon(c); now != elections {
			t.Errorf("%d elections in an idle cluster", now-elections)
		}

		awaitSleep(c, topic, 1, 2, 3)
		leader := c.Node(c.Leader(topic, 0))
		p, _ := leader.Partition(topic.ID, 0)
		if err := p.ReadIndex(t.Context()); err != nil || awakeReplicas(c) != 0 {
			t.Errorf("ReadIndex() = %v with %d replicas awake, want nil and none", err, awakeReplicas(c))
		}
		if ack := nodetest.ProduceAt(t, leader, topic, 0, nodetest.ProducerID(t, leader), 0); ack.Err != nil || awakeReplicas(c) != 3 {
			t.Errorf("produce: %v with %d replicas awake, want nil and 3", ack.Err, awakeReplicas(c))
		}
		if took := awaitSleep(c, topic, 1, 2, 3); took > 3*time.Second {
			t.Errorf("asleep again after %v, want about 2s", took)
		}
	})
}
