package moveplan

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// testCluster is a metadata.State whose moves complete at once.
type testCluster struct {
	t     *testing.T
	state *metadata.State
	nodes map[int32]Node
	bytes map[uint64]int64
}

// newTestCluster returns a cluster with one node in each of racks.
func newTestCluster(t *testing.T, racks ...string) *testCluster {
	c := &testCluster{t: t, state: metadata.New(), nodes: map[int32]Node{}, bytes: map[uint64]int64{}}
	c.apply(&metadata.CreateCluster{ID: metadata.ID{1}, FirstProducerIDBlock: 1})
	c.apply(&metadata.Finalize{Version: metadata.VersionMin, Founders: []metadata.Founder{{Node: 1, Disk: metadata.ID{1}}}})
	for i, rack := range racks {
		node := int32(i + 1)
		c.apply(&metadata.JoinNode{Disk: metadata.ID{byte(node)}, Address: fmt.Sprint("host:", node)})
		c.apply(&metadata.RegisterNode{Node: node, Nonce: metadata.ID{1}, Host: "host", Port: 1, Rack: rack})
		c.nodes[node] = Node{Up: true}
	}
	return c
}

func (c *testCluster) apply(command metadata.Command) metadata.Result {
	c.t.Helper()
	result, err := c.state.Apply(metadata.Encode(command))
	if err = errors.Join(err, result.Rejected); err != nil {
		c.t.Fatal(err)
	}
	return result
}

func (c *testCluster) create(name string, partitions int, nodes ...int32) *metadata.Topic {
	return c.apply(&metadata.CreateTopic{Name: name, ID: metadata.ID{name[0]}, Partitions: slices.Repeat([][]int32{nodes}, partitions)}).Topic
}

func (c *testCluster) cluster() Cluster {
	return Cluster{View: c.state.View(), Nodes: c.nodes, Bytes: c.bytes}
}

func (c *testCluster) complete(moves []metadata.Move) {
	c.t.Helper()
	c.apply(&metadata.Reassign{Moves: moves})
	var reports []metadata.Report
	for _, m := range moves {
		p, _ := c.state.View().Placement(m.PartitionID)
		reports = append(reports, metadata.Report{PartitionID: m.PartitionID, Revision: p.Revision, Voters: p.Wanted, Learners: p.Observers})
	}
	c.apply(&metadata.ReportMembers{Reports: reports})
}

func TestBalanceLeavesFaultyPartitionsAlone(t *testing.T) {
	c := newTestCluster(t, "", "")
	topic := c.create("payments", 4, 1)
	cluster := c.cluster()
	cluster.Faulty = map[uint64][]int32{}
	for _, p := range topic.Partitions[:3] {
		cluster.Faulty[p.Group] = []int32{1}
	}
	if moves := Balance(cluster, metadata.ForBalance); len(moves) != 1 || moves[0].Partition != 3 {
		t.Errorf("moves = %+v, want only that of the intact partition 3", moves)
	}
}

// wantLoads checks that each node has between low and high replicas of a topic.
func (c *testCluster) wantLoads(name string, low, high int, nodes ...int32) {
	c.t.Helper()
	topic, _ := c.state.View().ByName(name)
	loads := metadata.Loads{}
	for _, p := range topic.Partitions {
		loads.Add(p.Replicas, 1)
	}
	if !slices.Equal(slices.Sorted(maps.Keys(loads)), nodes) {
		c.t.Fatalf("topic %s has the loads %v, want the nodes %v", name, loads, nodes)
	}
	for _, load := range loads {
		if load.Replicas < low || load.Replicas > high {
			c.t.Fatalf("topic %s has the loads %v, want %d to %d replicas", name, loads, low, high)
		}
	}
}

func TestBalanceSpreadsEachTopicAndThenRests(t *testing.T) {
	c := newTestCluster(t, "", "", "", "", "")
	c.create("a", 100, 1, 2, 3)
	c.create("b", 100, 1, 2, 3)
	c.complete(Balance(c.cluster(), metadata.ForBalance))
	c.wantLoads("a", 54, 66, 1, 2, 3, 4, 5)
	c.wantLoads("b", 54, 66, 1, 2, 3, 4, 5)
	for node, load := range c.state.View().Loads() {
		if load.Leaders < 36 || load.Leaders > 44 {
			t.Errorf("node %d is the preferred leader of %d of 200 partitions", node, load.Leaders)
		}
	}
	if moves := Balance(c.cluster(), metadata.ForBalance); len(moves) > 0 {
		t.Errorf("a balanced cluster needs %d more moves", len(moves))
	}
}

func TestBalancePutsRacksBeforeCounts(t *testing.T) {
	c := newTestCluster(t, "x", "x", "x", "y", "z")
	c.create("a", 30, 1, 2, 3)
	c.complete(Balance(c.cluster(), metadata.ForBalance))
	want := map[int32]int{1: 10, 2: 10, 3: 10, 4: 30, 5: 30}
	for node, load := range c.state.View().Loads() {
		if load.Replicas != want[node] {
			t.Errorf("node %d has %d replicas, want %d", node, load.Replicas, want[node])
		}
	}
}

func TestBalanceEvensOutBytes(t *testing.T) {
	c := newTestCluster(t, "", "")
	for _, p := range c.create("large", 4, 1).Partitions {
		c.bytes[p.Group] = 10 << 30
	}
	c.create("small", 4, 2)
	c.complete(Balance(c.cluster(), metadata.ForBalance))
	c.wantLoads("large", 2, 2, 1, 2)
	c.wantLoads("small", 2, 2, 1, 2)
}

func TestBalanceRespectsPinsLimitsAndDownNodes(t *testing.T) {
	c := newTestCluster(t, "", "", "", "")
	pinned := c.create("pinned", 1, 1)
	c.complete([]metadata.Move{{PartitionID: metadata.PartitionID{Topic: pinned.ID}, Nodes: []int32{1}, Pinned: true}})
	c.create("down", 10, 1, 4)
	c.create("free", 10, 1)
	c.nodes[2], c.nodes[3], c.nodes[4] = Node{Up: true, PartitionsMax: 2}, Node{}, Node{}
	c.complete(Balance(c.cluster(), metadata.ForBalance))
	c.wantLoads("pinned", 1, 1, 1)
	c.wantLoads("down", 10, 10, 1, 4)
	if got := c.state.View().Loads()[2].Replicas; got != 2 {
		t.Errorf("node 2 has %d replicas, want its limit of 2", got)
	}
}

func TestEvacuate(t *testing.T) {
	c := newTestCluster(t, "", "", "", "")
	c.create("three", 6, 1, 2, 3)
	c.create("one", 1, 2)
	c.nodes[2] = Node{}
	if moves := Evacuate(c.cluster()); len(moves) > 0 {
		t.Fatalf("a node that is only down causes the moves %v", moves)
	}
	c.nodes[2] = Node{Dead: true}
	c.complete(Evacuate(c.cluster()))
	c.wantLoads("three", 6, 6, 1, 3, 4)
	c.wantLoads("one", 1, 1, 2)
	if quorum, _ := c.state.View().Placement(metadata.MetadataGroup); !slices.Equal(metadata.NodesOf(quorum.Wanted), []int32{1, 3, 4}) {
		t.Errorf("metadata voters %x, want those on 1, 3 and 4", quorum.Wanted)
	}

	c.apply(&metadata.SetNodeState{Node: 1, State: metadata.NodeDecommissioning})
	if moves := Evacuate(c.cluster()); len(moves) > 0 {
		t.Fatalf("moves %v although the only spare node is dead", moves)
	}
	c.nodes[2] = Node{Up: true}
	c.complete(Evacuate(c.cluster()))
	c.wantLoads("three", 6, 6, 2, 3, 4)
}

func TestPartitionWithTooFewSparesHoldsUpNoOther(t *testing.T) {
	c := newTestCluster(t, "", "", "", "", "")
	c.create("both", 1, 1, 4, 5)
	c.create("dead", 1, 3, 4, 1)
	c.create("one", 1, 5)
	c.nodes[3] = Node{Dead: true}
	c.apply(&metadata.SetNodeState{Node: 4, State: metadata.NodeDecommissioning})
	c.apply(&metadata.SetNodeState{Node: 5, State: metadata.NodeDecommissioning})
	c.complete(Evacuate(c.cluster()))
	c.wantLoads("both", 1, 1, 1, 4, 5)
	c.wantLoads("dead", 1, 1, 1, 2, 3)
	c.wantLoads("one", 1, 1, 2)
	if got := FindBacklog(c.cluster()).Stranded; len(got) != 2 || got[4] != 1 || got[5] != 1 {
		t.Errorf("stranded replicas = %v, want one on each of nodes 4 and 5", got)
	}
}

func TestChangeFactor(t *testing.T) {
	c := newTestCluster(t, "", "", "", "")
	topic := c.create("a", 8, 1)
	change := func(factor int, want error) []metadata.Move {
		t.Helper()
		moves, err := ChangeFactor(c.cluster(), topic, factor)
		if !errors.Is(err, want) {
			t.Fatalf("factor %d: %v, want %v", factor, err, want)
		}
		return moves
	}
	change(0, metadata.ErrInvalidReplication)
	change(5, metadata.ErrInvalidReplication)
	c.complete(change(3, nil))
	c.wantLoads("a", 5, 8, 1, 2, 3, 4)
	c.nodes[4] = Node{}
	change(4, metadata.ErrInvalidReplication)
	c.complete(change(2, nil))
	c.wantLoads("a", 4, 8, 1, 2, 3)
	c.apply(&metadata.Reassign{Moves: change(3, nil)})
	change(1, metadata.ErrConflict)
}
