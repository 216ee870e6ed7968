package moveplan

import (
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

// These tests check that replicas, racks and an operator's choices come before dedup.placement.

func (c *testCluster) countRacks(nodes []int32) int {
	racks := map[any]bool{}
	for _, id := range nodes {
		if b, _ := c.state.View().Broker(id); b.Rack != "" {
			racks[b.Rack] = true
		} else {
			racks[id] = true
		}
	}
	return len(racks)
}

// The same request for the same topic with dedup.placement=auto is the reference.
func TestKeepingTogetherCostsAFactorChangeNoReplica(t *testing.T) {
	// The first seeds have so little room that the order of the choices matters, which is rare.
	seeds := []uint64{2218, 2493, 5727, 10381}
	for seed := range uint64(600) {
		seeds = append(seeds, seed)
	}

	for _, seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 2))
		c := newRandomCluster(t, rng)
		topic := c.create("d", 6, 1, 2, 3)
		disks, faulty := map[int32]Disk{}, map[uint64][]int32{}
		for _, p := range topic.Partitions {
			c.bytes[p.Group] = 100
			if rng.IntN(5) == 0 {
				faulty[p.Group] = []int32{1 + rng.Int32N(3)}
			}
		}
		loads := c.state.View().Loads()
		for node := int32(1); node <= 6; node++ {
			c.nodes[node] = Node{Up: rng.IntN(5) > 0, PartitionsMax: loads[node].Replicas + 1 + rng.IntN(9)}
			disks[node] = Disk{Room: rng.Int64N(900)}
		}
		if seed%4 == 0 {
			c.apply(&metadata.SetNodeState{Node: 3, State: metadata.NodeDecommissioning})
		}

		factor := []int{1, 2, 4, 5}[rng.IntN(4)]
		change := func() ([]metadata.Move, error) {
			cluster := c.cluster()
			cluster.Disks, cluster.Faulty = disks, faulty
			return ChangeFactor(cluster, topic, factor)
		}
		apart, err := change()
		if err != nil {
			continue
		}
		c.place("d", settings.PlaceTogether)
		together, err := change()
		if err != nil {
			t.Fatalf("seed %d: factor %d fails only for a topic that is kept together: %v", seed, factor, err)
		}

		for i, p := range topic.Partitions {
			usable := func(m metadata.Move) int {
				return len(slices.DeleteFunc(slices.Clone(m.Nodes), func(node int32) bool {
					return !c.nodes[node].Up || seed%4 == 0 && node == 3 || slices.Contains(faulty[p.Group], node)
				}))
			}
			losesRack := c.countRacks(together[i].Nodes) < c.countRacks(apart[i].Nodes)
			if usable(together[i]) < usable(apart[i]) || losesRack {
				t.Fatalf("seed %d: partition %d gets the nodes %v, and alone the better %v", seed, i, together[i].Nodes, apart[i].Nodes)
			}
		}
	}
}

// In each case the third rack has two nodes with room for half of the topic, and a node of the
// first rack has room for all of it.
func TestPlansSplitATopicToReachAnotherRack(t *testing.T) {
	for name, test := range map[string]struct {
		nodes []int32
		plan  func(*testCluster) []metadata.Move
	}{
		"dead node": {[]int32{1, 2, 3}, func(c *testCluster) []metadata.Move {
			c.nodes[3] = Node{Dead: true}
			return Evacuate(c.cluster())
		}},
		"decommission": {[]int32{1, 2, 3}, func(c *testCluster) []metadata.Move {
			c.apply(&metadata.SetNodeState{Node: 3, State: metadata.NodeDecommissioning})
			return Evacuate(c.cluster())
		}},
		"higher factor": {[]int32{1, 2}, func(c *testCluster) []metadata.Move {
			c.nodes[3] = Node{}
			moves, _ := ChangeFactor(c.cluster(), c.topic("a"), 3)
			return moves
		}},
		"balance": {[]int32{1, 2, 4}, func(c *testCluster) []metadata.Move {
			c.nodes[3] = Node{}
			return Balance(c.cluster(), metadata.ForBalance)
		}},
	} {
		c := newTestCluster(t, "x", "y", "z", "x", "z", "z")
		c.createTogether("a", 6, test.nodes...)
		c.nodes[5], c.nodes[6] = Node{Up: true, PartitionsMax: 3}, Node{Up: true, PartitionsMax: 3}

		moves := slices.DeleteFunc(test.plan(c), func(m metadata.Move) bool { return m.PartitionID == metadata.MetadataGroup })
		if len(moves) != 6 || slices.ContainsFunc(moves, func(m metadata.Move) bool { return c.countRacks(m.Nodes) != 3 }) {
			t.Errorf("%s: moves = %+v, want three racks for each of 6 partitions", name, moves)
		}
	}
}

func TestLowerFactorKeepsATopicTogetherIfThatHarmsNoPartition(t *testing.T) {
	c := newTestCluster(t, "", "", "")
	topic := c.createTogether("a", 6, 1, 2, 3)
	cluster := c.cluster()
	cluster.Faulty = map[uint64][]int32{topic.Partitions[5].Group: {1}}
	moves, err := ChangeFactor(cluster, topic, 2)
	if err != nil {
		t.Fatal(err)
	}
	c.complete(moves)
	c.wantLists("a", "[2 3]:6")
}

func TestRedirectLeavesAnOperatorsPartitionsAlone(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 3))
		c := newTestCluster(t, "", "", "", "", "")
		topic := c.createTogether("a", 6, 1, 2, 3)

		// All partitions go to the same nodes, and the automatic copy of partition 0 is stuck.
		var moves []metadata.Move
		for i := range int32(6) {
			m := metadata.Move{PartitionID: metadata.PartitionID{Topic: topic.ID, Partition: i}, Nodes: []int32{1, 2, 4}, Reason: metadata.ForBalance}
			if i > 0 && rng.IntN(2) == 0 {
				m.Reason, m.Pinned = metadata.ByOperator, rng.IntN(2) == 0
			}
			moves = append(moves, m)
		}
		c.apply(&metadata.Reassign{Moves: moves})
		arrived := 1 + rng.IntN(6)
		c.arrive(func(partition int) bool { return partition >= arrived })

		cluster := c.cluster()
		cluster.Disks = map[int32]Disk{4: {Waiting: copyspace.Waiting{raftid.Group(topic.Partitions[0].Group): 1}}}
		redirected := Redirect(cluster)
		for i, m := range moves {
			want := !m.Pinned && (m.Reason != metadata.ByOperator || i >= arrived)
			if got := slices.ContainsFunc(redirected, func(r metadata.Move) bool { return r.PartitionID == m.PartitionID }); got != want {
				t.Fatalf("seed %d: move %+v is redirected: %v, want %v", seed, m, got, want)
			}
		}
	}
}

func TestBalanceTakesNoRackFromAPartition(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 4))
		c := newRandomCluster(t, rng)
		assignment := make([][]int32, 4)
		for i := range assignment {
			for _, n := range rng.Perm(6)[:3] {
				assignment[i] = append(assignment[i], int32(n+1))
			}
		}
		c.apply(&metadata.CreateTopic{Name: "d", ID: metadata.ID{'d'}, Partitions: assignment})
		c.place("d", settings.PlaceTogether)
		loads := c.state.View().Loads()
		for node := int32(1); node <= 6; node++ {
			c.nodes[node] = Node{Up: true, PartitionsMax: loads[node].Replicas + rng.IntN(6)}
		}

		for _, m := range Balance(c.cluster(), metadata.ForBalance) {
			p, _ := c.state.View().Placement(m.PartitionID)
			if before := metadata.NodesOf(p.Wanted); c.countRacks(m.Nodes) < c.countRacks(before) {
				t.Fatalf("seed %d: a partition moves from %v to %v, which are on fewer racks", seed, before, m.Nodes)
			}
		}
	}
}

// Gathering a topic and spreading it over racks must not undo each other.
func TestBalanceEndsWhenOnlyAPartOfATopicFitsInAnotherRack(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 5))
		var racks []string
		for range 6 {
			racks = append(racks, []string{"x", "y", "z"}[rng.IntN(2+int(seed%2))])
		}
		c := newTestCluster(t, racks...)
		c.createTogether("a", 6, []int32{1, 2, 3, 4, 5}[:2+rng.IntN(4)]...)
		loads := c.state.View().Loads()
		for node := int32(1); node <= 6; node++ {
			c.nodes[node] = Node{Up: true, PartitionsMax: loads[node].Replicas + 1 + rng.IntN(7)}
		}

		c.complete(Balance(c.cluster(), metadata.ForBalance))
		if again := Balance(c.cluster(), metadata.ForBalance); len(again) > 0 {
			t.Fatalf("seed %d: a second plan has the moves %+v, want none", seed, again)
		}
	}
}

func TestBalanceEvensOutTheBytesOfOneTopic(t *testing.T) {
	for _, placement := range []settings.Placement{settings.PlaceAuto, settings.PlaceSpread} {
		c := newTestCluster(t, "", "")
		assignment := slices.Repeat([][]int32{{1}, {2}}, 4)
		for _, p := range c.apply(&metadata.CreateTopic{Name: "a", ID: metadata.ID{'a'}, Partitions: assignment}).Topic.Partitions {
			if p.Replicas[0] == 1 {
				c.bytes[p.Group] = 10 << 30
			}
		}
		c.place("a", placement)
		c.complete(Balance(c.cluster(), metadata.ForBalance))
		c.wantLists("a", "[1]:4 [2]:4")
		c.wantBalanced()

		bytes := map[int32]int64{}
		for _, p := range c.topic("a").Partitions {
			bytes[p.Replicas[0]] += c.bytes[p.Group]
		}
		if bytes[1] != bytes[2] {
			t.Errorf("%v: bytes by node = %v, want the same", placement, bytes)
		}
	}
}

func TestEvacuationKeepsTheVotersOfAPartitionWithoutAMajority(t *testing.T) {
	c := newTestCluster(t, "", "", "", "", "", "")
	topic := c.createTogether("a", 2, 1, 2, 3)
	c.nodes[3] = Node{Dead: true}
	c.apply(&metadata.Reassign{Moves: Evacuate(c.cluster())})
	c.arrive(func(partition int) bool { return partition == 1 })

	// Partition 0 still has its voters on nodes 1 to 3, of which only one is up.
	c.nodes[2] = Node{Dead: true}
	c.apply(&metadata.Reassign{Moves: Evacuate(c.cluster())})
	c.wantLists("a", "[1 5 4]:2")
	after := c.topic("a").Partitions[0].Placement()
	for _, voter := range topic.Partitions[0].Placement().Voters {
		if live, _ := after.On(voter.Node()); live != voter || !slices.Contains(after.Voters, voter) {
			t.Errorf("voter %x is gone from %+v", voter, after)
		}
	}
}
