package moveplan

import (
	"errors"
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// newRestoredCluster returns a restored node with the topic "a", whose six partitions had three
// replicas, and the topic "solo", whose partition had one.
func newRestoredCluster(t *testing.T) *testCluster {
	c := newTestCluster(t, "", "", "")
	c.create("a", 6, 1, 2, 3)
	c.create("solo", 1, 2)
	c.restore()
	return c
}

func (c *testCluster) restore() {
	state, err := c.state.Restored(metadata.ID{2}, metadata.ID{1}, 1)
	if err != nil {
		c.t.Fatal(err)
	}
	c.state = state
}

func (c *testCluster) join(nodes ...int32) {
	for _, node := range nodes {
		c.apply(&metadata.JoinNode{Disk: metadata.ID{byte(node)}, Address: fmt.Sprint("host:", node)})
		c.apply(&metadata.RegisterNode{Node: node, Nonce: metadata.ID{1}, Host: "host", Port: 1})
	}
}

// wantGrowth checks each partition of a topic, after a reload of the metadata from its snapshot.
func (c *testCluster) wantGrowth(name string, replicas, growsTo int) {
	c.t.Helper()
	state, err := metadata.Parse(c.state.AppendTo(nil))
	if err != nil {
		c.t.Fatal(err)
	}

	topic, _ := state.View().ByName(name)
	for i, p := range topic.Partitions {
		if p.ReplicationFactor() != replicas || p.GrowsTo() != growsTo || p.FullISR() != max(replicas, growsTo) {
			c.t.Fatalf("%s/%d = %+v, want %d replicas that grow to %d", name, i, p.Placement(), replicas, growsTo)
		}
	}
}

func TestRestoredTopicGrowsAsNodesJoin(t *testing.T) {
	c := newRestoredCluster(t)
	c.wantGrowth("a", 1, 3)
	if MayGrow(c.state.View()) {
		t.Error("MayGrow = true on one node")
	}

	c.join(2)
	c.complete(Grow(c.cluster()))
	c.wantGrowth("a", 2, 3)

	c.join(3)
	if !MayGrow(c.state.View()) {
		t.Error("MayGrow = false with a spare node")
	}
	c.complete(Grow(c.cluster()))
	c.wantGrowth("a", 3, 0)
	c.wantGrowth("solo", 1, 0)
}

func TestGoalSurvivesOtherChanges(t *testing.T) {
	for name, change := range map[string]func(c *testCluster){
		"second restore": func(c *testCluster) {
			c.complete(Grow(c.cluster()))
			c.restore()
		},
		"balancing": func(c *testCluster) { c.complete(Balance(c.cluster(), metadata.ForBalance)) },
		"added partition": func(c *testCluster) {
			c.apply(&metadata.AddPartitions{Name: "a", ID: metadata.ID{'a'}, From: 6, Partitions: [][]int32{{1}}})
		},
		"canceled growth": func(c *testCluster) {
			c.join(3)
			move := Grow(c.cluster())[0]
			c.apply(&metadata.Reassign{Moves: []metadata.Move{move}})
			c.complete([]metadata.Move{{PartitionID: move.PartitionID, Revision: move.Revision + 1}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newRestoredCluster(t)
			c.join(2)
			change(c)
			c.wantGrowth("a", 1, 3)
		})
	}
}

func TestGrowMakesSecondCopiesFirst(t *testing.T) {
	c := newRestoredCluster(t)
	c.join(2, 3)
	c.nodes[2] = Node{Up: true, PartitionsMax: 3}
	c.nodes[3] = c.nodes[2]

	c.complete(Grow(c.cluster()))
	c.wantGrowth("a", 2, 3)
}

func TestGrowServesInternalTopicsFirst(t *testing.T) {
	c := newTestCluster(t, "", "")
	c.create("A", 1, 1, 2) // sorts before the internal topic
	c.create(metadata.TransactionsTopic, 1, 1, 2)
	c.restore()
	c.join(2)
	c.nodes[2] = Node{Up: true, PartitionsMax: 1}

	c.complete(Grow(c.cluster()))
	c.wantGrowth(metadata.TransactionsTopic, 2, 0)
	c.wantGrowth("A", 1, 2)
}

func TestChangeFactorEndsGrowth(t *testing.T) {
	for factor := 1; factor <= 3; factor++ {
		c := newRestoredCluster(t)
		c.join(2, 3)
		outdated := Grow(c.cluster())

		topic, _ := c.state.View().ByName("a")
		moves, err := ChangeFactor(c.cluster(), topic, factor)
		if err != nil {
			t.Fatal(err)
		}
		c.complete(moves)
		c.wantGrowth("a", factor, 0)

		if err := c.state.View().CheckMove(outdated[0]); !errors.Is(err, metadata.ErrConflict) {
			t.Errorf("factor %d: a growth that was planned earlier gets %v, want ErrConflict", factor, err)
		}
	}
}

func TestInternalTopicGrowsWithTheCluster(t *testing.T) {
	c := newRestoredCluster(t)
	c.create(metadata.OffsetsTopic, 3, 1)

	c.join(2)
	c.wantGrowth(metadata.OffsetsTopic, 1, 0)

	c.join(3)
	c.wantGrowth(metadata.OffsetsTopic, 1, 3)

	c.complete(Grow(c.cluster()))
	c.wantGrowth(metadata.OffsetsTopic, 3, 0)
}
