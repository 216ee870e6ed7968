package node

import (
	"testing"
	"testing/synctest"
	"time"
)

// A follower that restarts with a full disk has a majority and a metadata lease, but lacks batches.
func TestRestartedNodeCatchesUpUntilItIsInTheISR(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSpaceCluster(t, 100, nil)
		defer c.stopAll()
		c.stop(c.follower)
		filler := &diskFiller{mem: c.disk(c.follower)}
		filler.fill(t, 256<<10)
		c.store(300, 2<<10)
		if err := c.start(c.follower); err != nil {
			t.Fatal(err)
		}
		n := c.nodes[c.follower]
		for range 50 {
			if got, want := n.CatchingUp(), "not in the ISR of 1 partition yet"; got != want {
				t.Fatalf("follower: CatchingUp() = %q, want %q", got, want)
			}
			advance(100 * time.Millisecond)
		}
		if got := c.nodes[c.lead].CatchingUp(); got != "" {
			t.Errorf("leader: CatchingUp() = %q, want none", got)
		}
		filler.clear(t)
		eventually(t, "the follower has caught up", func() bool { return n.CatchingUp() == "" })
	})
}

// No amount of waiting helps a partition that has lost its majority.
func TestPartitionWithoutMajorityDoesNotCountAsCatchingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(0, newTopic("pairs", 1, 2))
		replicas := topic.Partitions[0].Replicas
		c.leader(topic, 0)
		c.kill(int(replicas[0]) - 1)
		n := c.nodes[replicas[1]-1]
		advance(10 * time.Second)
		if known, got := n.Leadership(topic, 0), n.CatchingUp(); known.Ready || got != "" {
			t.Errorf("leadership = %+v and CatchingUp() = %q, want no leader and none", known, got)
		}
	})
}
