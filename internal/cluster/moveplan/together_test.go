package moveplan

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// wantLists takes each list of replicas with the number of partitions that have it.
// "[1 2]:4 [2 1]:2" means four partitions on nodes 1 and 2 with node 1 first, and two with node 2
// first.

func (c *testCluster) topic(name string) *metadata.Topic {
	topic, _ := c.state.View().ByName(name)
	return topic
}

func (c *testCluster) place(name string, placement settings.Placement) {
	change := metadata.Change{Set: metadata.Settings{settings.PlacementSetting: placement.String()}}
	c.apply(&metadata.AlterTopic{Name: name, ID: c.topic(name).ID, Change: change})
}

func (c *testCluster) createTogether(name string, partitions int, nodes ...int32) *metadata.Topic {
	c.create(name, partitions, nodes...)
	c.place(name, settings.PlaceTogether)
	return c.topic(name)
}

// lists counts the partitions of a topic by their wanted nodes.
func (c *testCluster) lists(name string) map[string]int {
	lists := map[string]int{}
	for _, p := range c.topic(name).Partitions {
		lists[fmt.Sprint(metadata.NodesOf(p.Placement().Wanted))]++
	}
	return lists
}

func (c *testCluster) wantLists(name, want string) {
	c.t.Helper()
	if got := fmt.Sprint(c.lists(name)); got != "map["+want+"]" {
		c.t.Fatalf("topic %s is on %s, want %s", name, got, want)
	}
}

// arrive ends the moves of the partitions that are selected by their index.
func (c *testCluster) arrive(selected func(partition int) bool) {
	var reports []metadata.Report
	for _, topic := range c.state.View().All() {
		for i, stored := range topic.Partitions {
			if p := stored.Placement(); !p.Settled() && selected(i) {
				id := metadata.PartitionID{Topic: topic.ID, Partition: int32(i)}
				reports = append(reports, metadata.Report{PartitionID: id, Revision: p.Revision, Voters: p.Wanted})
			}
		}
	}
	c.apply(&metadata.ReportMembers{Reports: reports})
}

func (c *testCluster) wantBalanced() {
	c.t.Helper()
	if moves := Balance(c.cluster(), metadata.ForBalance); len(moves) > 0 {
		c.t.Fatalf("a second plan has the moves %+v", moves)
	}
}

// newRandomCluster returns six nodes, and topics of each placement. Those from "a" to "c" are kept
// together.
func newRandomCluster(t *testing.T, rng *rand.Rand) *testCluster {
	var racks []string
	for range 6 {
		racks = append(racks, []string{"", "x", "y", "z"}[rng.IntN(4)])
	}
	c := newTestCluster(t, racks...)
	for i, name := range []string{"a", "b", "c", "plain", "spread"} {
		var nodes []int32
		for _, n := range rng.Perm(6)[:1+rng.IntN(3)] {
			nodes = append(nodes, int32(n+1))
		}
		for _, p := range c.create(name, 1+rng.IntN(12), nodes...).Partitions {
			c.bytes[p.Group] = rng.Int64N(4 << 30)
		}
		if i < 3 {
			c.place(name, settings.PlaceTogether)
		}
	}
	c.place("spread", settings.PlaceSpread)
	return c
}

// Plans of every kind follow each other while only some partitions have arrived.
func TestNoPlansPartATopicThatIsKeptTogether(t *testing.T) {
	moved := map[string]int{}
	for seed := range uint64(150) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			c := newRandomCluster(t, rng)
			switch seed % 3 {
			case 0:
				c.restore()
			case 1:
				c.complete(Balance(c.cluster(), metadata.ForBalance))
			}

			for range 30 {
				c.disturb(rng)
				kind, moves := c.anyPlan(rng)
				c.apply(&metadata.Reassign{Moves: slices.DeleteFunc(moves, func(m metadata.Move) bool { return m.PartitionID == metadata.MetadataGroup })})
				for _, name := range []string{"a", "b", "c"} {
					if lists := c.lists(name); len(lists) != 1 {
						t.Fatalf("after %s, topic %s is on %v", kind, name, lists)
					}
					if slices.ContainsFunc(moves, func(m metadata.Move) bool { return m.Topic == c.topic(name).ID && m.Partition > 0 }) {
						moved[kind]++
					}
				}
				share := rng.IntN(3)
				c.arrive(func(int) bool { return rng.IntN(2) < share })
			}
		})
	}
	if len(moved) != 6 {
		t.Errorf("moves of whole topics by plan = %v, want some for each of the 6", moved)
	}
}

// disturb lets a node join, die or return, or decommissions the last one.
func (c *testCluster) disturb(rng *rand.Rand) {
	brokers := c.state.View().Brokers()
	switch event := rng.IntN(8); {
	case len(brokers) < 6:
		if event < 4 {
			c.join(int32(len(brokers) + 1))
		}
	case event < 2:
		c.nodes[1+rng.Int32N(6)] = Node{Dead: true}
	case event == 2 && len(c.state.View().StayingBrokers()) == 6:
		c.apply(&metadata.SetNodeState{Node: 6, State: metadata.NodeDecommissioning})
	case event < 6:
		for id := range c.nodes {
			c.nodes[id] = Node{Up: true, Steady: true}
		}
	}
}

// anyPlan returns a random plan, without those that the metadata would reject.
func (c *testCluster) anyPlan(rng *rand.Rand) (kind string, moves []metadata.Move) {
	cluster := c.cluster()
	switch rng.IntN(6) {
	case 0:
		return "Balance", Balance(cluster, metadata.ForBalance)
	case 1:
		return "Evacuate", Evacuate(cluster)
	case 2:
		return "Grow", Grow(cluster)
	case 3:
		return "Withdraw", Withdraw(cluster)
	case 4:
		// One node holds back one copy, and the others have room.
		group := raftid.Group(c.topic("a").Partitions[0].Group)
		cluster.Disks = map[int32]Disk{1 + rng.Int32N(6): {Room: -1, Waiting: copyspace.Waiting{group: 1}}}
		return "Redirect", Redirect(cluster)
	}

	moves, err := ChangeFactor(cluster, c.topic("b"), 1+rng.IntN(4))
	if err != nil && !errors.Is(err, metadata.ErrInvalidReplication) && !errors.Is(err, metadata.ErrConflict) {
		c.t.Fatal(err)
	}
	return "ChangeFactor", slices.DeleteFunc(moves, func(m metadata.Move) bool { return c.state.View().CheckMove(m) != nil })
}

func TestBalanceFollowsEachPlacementAndThenRests(t *testing.T) {
	for seed := range uint64(150) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			c := newRandomCluster(t, rng)
			limited := seed%3 == 0
			if limited {
				for node := range int32(6) {
					c.nodes[node+1] = Node{Up: true, PartitionsMax: 5 + rng.IntN(30)}
				}
			}

			for range 3 {
				together := map[string]bool{}
				for _, name := range []string{"a", "b", "plain", "spread"} {
					placement := settings.Placement(rng.IntN(3))
					c.place(name, placement)
					together[name] = placement == settings.PlaceTogether
				}
				before := c.state.View().Loads()
				c.complete(Balance(c.cluster(), metadata.ForBalance))
				c.wantBalanced()

				for name, want := range together {
					if lists := c.lists(name); want && !limited && len(lists) != 1 {
						t.Fatalf("topic %s is on %v", name, lists)
					}
				}
				for node, load := range c.state.View().Loads() {
					if limited && load.Replicas > max(c.nodes[node].PartitionsMax, before[node].Replicas) {
						t.Fatalf("node %d has %d replicas, and a limit of %d", node, load.Replicas, c.nodes[node].PartitionsMax)
					}
				}
			}
		})
	}
}

func TestBalanceMovesWholeTopicsToNewNodes(t *testing.T) {
	c := newTestCluster(t, "", "", "", "", "", "")
	c.createTogether("a", 8, 1, 2, 3)
	c.wantBalanced() // a move would only make other nodes the full ones

	c.createTogether("b", 8, 1, 2, 3)
	c.complete(Balance(c.cluster(), metadata.ForBalance))
	for node := range int32(6) {
		if load := c.state.View().Loads()[node+1]; load.Replicas != 8 {
			t.Errorf("node %d has %d replicas, want 8", node+1, load.Replicas)
		}
	}
}

// The totals are even throughout, so only the setting can cause a move.
func TestOperatorSpreadsAndGathersATopic(t *testing.T) {
	c := newTestCluster(t, "", "", "")
	for i, name := range []string{"a", "b", "c"} {
		c.createTogether(name, 6, int32(i+1))
	}
	c.place("a", settings.PlaceSpread)
	c.complete(Balance(c.cluster(), metadata.ByOperator))
	c.wantLists("a", "[1]:2 [2]:2 [3]:2")
	c.wantBalanced()

	c.place("a", settings.PlaceTogether)
	c.complete(Balance(c.cluster(), metadata.ByOperator))
	c.wantLists("a", "[1]:6")

	c = newTestCluster(t, "", "", "")
	c.create("a", 6, 1, 2, 3)
	c.createTogether("b", 6, 2, 3, 1)
	c.createTogether("c", 6, 3, 1, 2)
	c.place("a", settings.PlaceSpread)
	c.complete(Balance(c.cluster(), metadata.ByOperator))
	c.wantLists("a", "[1 2 3]:2 [2 1 3]:2 [3 2 1]:2")
}

func TestGatheringLeavesPinnedPartitionsAlone(t *testing.T) {
	c := newTestCluster(t, "", "")
	topic := c.createTogether("a", 4, 1)
	c.complete([]metadata.Move{{PartitionID: metadata.PartitionID{Topic: topic.ID}, Nodes: []int32{2}, Pinned: true}})
	c.wantBalanced()

	cluster := c.cluster()
	cluster.IncludePinned = true
	c.complete(Balance(cluster, metadata.ByOperator))
	c.wantLists("a", "[1]:4")
}

func TestBalanceGathersATopicAfterACanceledMove(t *testing.T) {
	c := newTestCluster(t, "", "", "", "")
	topic := c.createTogether("a", 4, 1, 2, 3)
	c.nodes[3] = Node{Dead: true}
	c.apply(&metadata.Reassign{Moves: Evacuate(c.cluster())})
	c.arrive(func(partition int) bool { return partition > 0 })
	c.nodes[3] = Node{Up: true}
	c.complete(Cancel(c.cluster(), topic).Moves)
	c.wantLists("a", "[1 2 3]:1 [1 2 4]:3")

	c.complete(Balance(c.cluster(), metadata.ByOperator))
	c.wantLists("a", "[1 2 4]:4")
}

func TestTopicIsSplitOnlyIfNoNodeHasRoomForIt(t *testing.T) {
	for room, want := range map[int64]string{400: "[3]:4", 200: "[2]:2 [3]:2"} {
		c := newTestCluster(t, "", "", "")
		for _, p := range c.createTogether("a", 4, 1).Partitions {
			c.bytes[p.Group] = 100
		}
		c.apply(&metadata.SetNodeState{Node: 1, State: metadata.NodeDecommissioning})
		cluster := c.cluster()
		cluster.Disks = map[int32]Disk{2: {Room: 200}, 3: {Room: room}}
		c.complete(Evacuate(cluster))
		c.wantLists("a", want)
	}
}

func TestStuckCopyPartsATopicOnlyIfNoNodeHasRoomForIt(t *testing.T) {
	for room, want := range map[int64]string{1000: "[1 2 5]:2", 0: "[1 2 3]:1 [1 2 4]:1"} {
		c := newTestCluster(t, "", "", "", "", "")
		topic := c.createTogether("a", 2, 1, 2, 3)
		c.bytes[topic.Partitions[0].Group] = 100
		c.nodes[3] = Node{Dead: true}
		c.apply(&metadata.Reassign{Moves: Evacuate(c.cluster())})
		c.arrive(func(partition int) bool { return partition == 1 })

		cluster := c.cluster()
		cluster.Disks = map[int32]Disk{4: {Waiting: copyspace.Waiting{raftid.Group(topic.Partitions[0].Group): 100}}, 5: {Room: room}}
		moves := Withdraw(cluster)
		if len(moves) == 0 { // as in a round of the mover
			moves = Redirect(cluster)
		}
		c.apply(&metadata.Reassign{Moves: moves})
		c.wantLists("a", want)
	}
}

func TestLowerFactorKeepsTheIntactReplicaOfEachPartition(t *testing.T) {
	c := newTestCluster(t, "", "")
	topic := c.createTogether("a", 2, 1, 2)
	cluster := c.cluster()
	cluster.Faulty = map[uint64][]int32{topic.Partitions[0].Group: {1}, topic.Partitions[1].Group: {2}}
	moves, err := ChangeFactor(cluster, topic, 1)
	if err != nil || len(moves) != 2 || moves[0].Nodes[0] != 2 || moves[1].Nodes[0] != 1 {
		t.Errorf("moves = %+v, %v, want partition 0 on node 2, and partition 1 on node 1", moves, err)
	}
}
