package moveplan

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Plans follow each other while the earlier moves have copied nothing, so they share the same room.
func TestNoPlansExceedTheRoomOfANode(t *testing.T) {
	planned, waiting := 0, 0
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		c := newTestCluster(t, "x", "x", "y", "y", "z", "z")
		topics := []*metadata.Topic{c.create("a", 8, 1, 2, 3), c.create("b", 8, 2, 3, 4), c.create("c", 8, 1)}
		for _, topic := range topics {
			for _, p := range topic.Partitions {
				c.bytes[p.Group] = rng.Int64N(8 << 30)
			}
		}
		disks := map[int32]Disk{}
		for node := range int32(6) {
			disks[node+1] = Disk{Room: rng.Int64N(40 << 30)}
		}
		cluster := func() Cluster {
			cluster := c.cluster()
			cluster.Disks = disks
			return cluster
		}

		for _, step := range rng.Perm(4) {
			var moves []metadata.Move
			switch step {
			case 0:
				moves = Balance(cluster(), metadata.ForBalance)
			case 1:
				c.nodes[2] = Node{Dead: true}
				moves = Evacuate(cluster())
			case 2:
				c.apply(&metadata.SetNodeState{Node: 3, State: metadata.NodeDecommissioning})
				moves = Evacuate(cluster())
			case 3:
				var err error
				moves, err = ChangeFactor(cluster(), topics[2], 2)
				if err != nil && !errors.Is(err, metadata.ErrInvalidReplication) {
					t.Fatal(err)
				}
			}
			moves = slices.DeleteFunc(moves, func(m metadata.Move) bool { return c.state.View().CheckMove(m) != nil })
			c.apply(&metadata.Reassign{Moves: moves})
			planned += len(moves)
		}
		waiting += len(FindBacklog(cluster()).LacksSpace)

		for node, bytes := range c.incoming() {
			if bytes > disks[node].Room {
				t.Fatalf("seed %d: node %d gets %d bytes, and has room for %d", seed, node, bytes, disks[node].Room)
			}
		}
	}

	if planned == 0 || waiting == 0 {
		t.Errorf("%d moves were planned and %d wait, want some of each", planned, waiting)
	}
}

// incoming returns the bytes of the wanted replicas that do not vote yet, by node.
func (c *testCluster) incoming() map[int32]int64 {
	bytes := map[int32]int64{}
	for _, topic := range c.state.View().All() {
		for _, p := range topic.Partitions {
			for _, replica := range p.Placement().Wanted {
				if !slices.Contains(p.Placement().Voters, replica) {
					bytes[replica.Node()] += c.bytes[p.Group]
				}
			}
		}
	}
	return bytes
}

// Withdrawing the evacuation would also undo the operator's move.
func TestEvacuationDuringOperatorsMoveIsNotWithdrawn(t *testing.T) {
	c := newTestCluster(t, "", "", "", "", "")
	moved, other := c.create("moved", 1, 1, 2, 3), c.create("other", 1, 1, 2, 3)
	c.apply(&metadata.Reassign{Moves: []metadata.Move{{PartitionID: metadata.PartitionID{Topic: moved.ID}, Nodes: []int32{1, 2, 3, 4}}}})
	c.nodes[3] = Node{Dead: true}
	c.apply(&metadata.Reassign{Moves: Evacuate(c.cluster())})

	c.nodes[3] = Node{Up: true}
	if moves := Withdraw(c.cluster()); len(moves) > 0 {
		t.Errorf("withdrawn for a node that has only just returned: %+v", moves)
	}

	c.nodes[3] = Node{Up: true, Steady: true}
	if moves := Withdraw(c.cluster()); len(moves) != 1 || moves[0].Topic != other.ID {
		t.Errorf("withdrawn moves = %+v, want only that of the other topic", moves)
	}
}

func TestChangeFactorReplacesBalancing(t *testing.T) {
	c := newTestCluster(t, "", "", "")
	topic := c.create("a", 6, 1)
	c.apply(&metadata.Reassign{Moves: Balance(c.cluster(), metadata.ForBalance)})

	moves, err := ChangeFactor(c.cluster(), topic, 2)
	if err != nil || len(moves) != 6 {
		t.Fatalf("moves = %+v, %v, want 6", moves, err)
	}
	for _, m := range moves {
		if m.Reason != metadata.ByOperator || !slices.Contains(m.Nodes, 1) {
			t.Errorf("move %+v, want an operator's that keeps the replica on node 1", m)
		}
	}
}

func TestHeldCopyGetsAnotherNodeAndBlocksNoOther(t *testing.T) {
	c := newTestCluster(t, "", "", "", "")
	large, small := c.create("large", 1, 1), c.create("small", 1, 4)
	group := large.Partitions[0].Group
	c.bytes[group] = 500
	c.apply(&metadata.SetNodeState{Node: 1, State: metadata.NodeDecommissioning})
	c.apply(&metadata.Reassign{Moves: Evacuate(c.cluster())})

	cluster := c.cluster()
	cluster.Disks = map[int32]Disk{2: {Room: 100, Waiting: copyspace.Waiting{raftid.Group(group): 400}}, 3: {Room: -1}, 4: {}}
	if moves := append(Withdraw(cluster), Redirect(cluster)...); len(moves) > 0 {
		t.Errorf("moves = %+v, want the decommission to wait", moves)
	}
	if _, err := ChangeFactor(cluster, small, 2); err != nil {
		t.Errorf("an empty partition cannot go to node 2: %v", err)
	}

	cluster.Disks[3] = Disk{Room: 1000}
	if moves := Redirect(cluster); len(moves) != 1 || !slices.Equal(moves[0].Nodes, []int32{3}) || moves[0].Reason != metadata.ForEvacuation {
		t.Errorf("moves = %+v, want the evacuation to go to node 3", moves)
	}
}
