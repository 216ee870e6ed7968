package metadata

import (
	"fmt"
	"testing"
)

// An ordinary topic always waits for min.insync.replicas, and an internal one as soon as a second
// disk can take a replica.
func TestMinISRCapWhileGrowingBack(t *testing.T) {
	for name, want := range map[string]struct{ alone, withSecondDisk int }{
		"payments": {3, 3}, OffsetsTopic: {1, 2}, TransactionsTopic: {1, 2},
	} {
		c := newTestCluster(t, 3)
		id := c.create(name, 1, 2, 3)
		wantCap := func(when string, want int) {
			t.Helper()
			if got := c.View().MinISRCap(id.Topic, c.placement(id)); got != want {
				t.Errorf("%s, %s: MinISRCap = %d, want %d", name, when, got, want)
			}
		}
		wantCap("healthy", 0)

		c.ok(&RetireDisks{Nodes: []int32{2, 3}})
		c.ok(&Force{Survivors: []Survivor{{PartitionID: id, Revision: c.placement(id).Revision, Node: 1}}, Finished: []int32{2, 3}})
		wantCap("recovered", want.alone)

		c.ok(c.replaceDisk(2))
		wantCap("a lost node has returned", want.withSecondDisk)

		restored, err := c.Restored(c.newID(), c.newID(), 1)
		must(t, err)
		c.State = restored
		wantCap("restored", want.alone)

		c.ok(c.move(id, 1, c.join()))
		wantCap("the first copy has begun", want.withSecondDisk)
	}
}

// createProvisional creates a topic with the default replication factor of a small cluster.
func (c *testCluster) createProvisional(name string, nodes ...int32) PartitionID {
	id := c.newID()
	c.ok(&CreateTopic{Name: name, ID: id, Partitions: [][]int32{nodes}, Provisional: true})
	return PartitionID{Topic: id}
}

func (c *testCluster) wantGoal(when string, id PartitionID, want int) {
	c.t.Helper()
	if p := c.placement(id); p.GrowsTo() != want {
		c.t.Errorf("%s: %s has the placement %+v, want the goal %d", when, c.View().describe(id), p, want)
	}
}

func (c *testCluster) restore() {
	restored, err := c.Restored(c.newID(), c.newID(), 1)
	must(c.t, err)
	c.State = restored
}

func TestProvisionalFactorGrowsAtTheThirdNode(t *testing.T) {
	c := newTestCluster(t, 1)
	c.ok(&Finalize{Version: Version6})
	grows, chosen := c.createProvisional("payments", 1), c.create("logs", 1)
	c.ok(&AddPartitions{Name: "payments", ID: grows.Topic, From: 1, Partitions: [][]int32{{1}}})
	added := PartitionID{grows.Topic, 1}

	c.restore()
	c.join()
	c.wantGoal("with two nodes", grows, 0)

	c.join()
	c.wantGoal("with three nodes", grows, 3)
	c.wantGoal("with three nodes", added, 3)
	c.wantGoal("with three nodes", chosen, 0)
	c.wantGoal("planned before the join", c.createProvisional("late", 1, 2), 3)
	if got := c.View().MinISRCap(grows.Topic, c.placement(grows)); got != 0 {
		t.Errorf("MinISRCap = %d, want writes not to wait for the copies", got)
	}

	c.ok(c.move(grows, 1, 2, 3))
	c.ok(c.wantedReport(grows))
	if p := c.placement(grows); p.Goal != 0 || p.Provisional {
		t.Errorf("placement with three replicas = %+v, want no further growth", p)
	}
}

func TestProvisionalFactorGrowsAfterACanceledDecommission(t *testing.T) {
	c := newTestCluster(t, 3)
	c.ok(&Finalize{Version: Version6})
	c.ok(&SetNodeState{Node: 3, State: NodeDecommissioning})
	id := c.createProvisional("payments", 1, 2)
	c.wantGoal("during the decommission", id, 0)

	c.ok(&SetNodeState{Node: 3, State: NodeActive})
	c.wantGoal("afterward", id, 3)
}

func TestChosenFactorEndsTheGrowth(t *testing.T) {
	c := newTestCluster(t, 1)
	c.ok(&Finalize{Version: Version6})
	id := c.createProvisional("payments", 1)

	keep := c.move(id, 1)
	keep.Moves[0].LowersGoal = c.placement(id).GrowsBeyond(1)
	c.ok(keep)
	c.join()
	c.join()
	c.wantGoal("with three nodes", id, 0)
}

func TestOnlyASmallClustersOlderTopicsGrow(t *testing.T) {
	for name, upgrade := range map[string]func(*testCluster){
		"finalized": func(c *testCluster) { c.ok(&Finalize{Version: Version6}) },
		"restored":  (*testCluster).restore,
	} {
		for founders, want := range map[int32]int{1: 3, 2: 3, 3: 0} {
			c := newTestCluster(t, founders)
			c.ok(&Finalize{Version: Version5})
			id := c.create("payments", 1)

			upgrade(c)
			c.join()
			c.join()
			c.wantGoal(fmt.Sprintf("%s with %d nodes", name, founders), id, want)
		}
	}
}

func TestProvisionalFactorNeedsVersion6(t *testing.T) {
	if got := MinVersion(&CreateTopic{Provisional: true}); got != Version6 {
		t.Errorf("MinVersion = %d, want 6", got)
	}
}
