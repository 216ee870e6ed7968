package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// testCluster applies commands to a State, and checks after each one that a rejection changed
// nothing and that the snapshot reloads.
type testCluster struct {
	t *testing.T
	*State
	ids uint64
}

func newTestCluster(t *testing.T, founders int32) *testCluster {
	c := &testCluster{t: t, State: New()}
	c.ok(&CreateCluster{ID: number(1), FirstProducerIDBlock: 1})
	finalize := &Finalize{Version: Version2}
	for node := int32(1); node <= founders; node++ {
		c.register(node)
		finalize.Founders = append(finalize.Founders, Founder{node, c.newID(), peerAddress(node)})
	}
	c.ok(finalize)
	return c
}

func peerAddress(node int32) string { return fmt.Sprintf("node%d:9192", node) }

func (c *testCluster) newID() ID {
	c.ids++
	return number(c.ids)
}

func (c *testCluster) try(command Command) error {
	c.t.Helper()
	before := c.AppendTo(nil)
	result, err := c.Apply(Encode(command))
	must(c.t, err)
	after := c.AppendTo(nil)
	if result.Rejected != nil && !bytes.Equal(before, after) {
		c.t.Fatalf("%T was rejected with %v, but changed the state", command, result.Rejected)
	}
	parsed, err := Parse(after)
	if err != nil || !bytes.Equal(parsed.AppendTo(nil), after) {
		c.t.Fatalf("after %T the snapshot does not reload: %v\n%s", command, err, after)
	}
	return result.Rejected
}

func (c *testCluster) ok(command Command) {
	c.t.Helper()
	must(c.t, c.try(command))
}

func (c *testCluster) rejected(command Command, want error, text string) {
	c.t.Helper()
	if err := c.try(command); !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		c.t.Fatalf("%+v: %v, want %v with %q", command, err, want, text)
	}
}

func (c *testCluster) register(node int32) {
	c.ok(&RegisterNode{Node: node, Nonce: c.newID(), Host: "host", Port: 9092})
}

func (c *testCluster) join() int32 {
	disk := c.newID()
	c.ok(&JoinNode{Disk: disk, Address: peerAddress(int32(len(c.View().Nodes())) + 1)})
	n, _ := c.View().NodeByDisk(disk)
	c.register(n.ID)
	return n.ID
}

func (c *testCluster) create(name string, nodes ...int32) PartitionID {
	id := c.newID()
	c.ok(&CreateTopic{Name: name, ID: id, Partitions: [][]int32{nodes}})
	return PartitionID{Topic: id}
}

func (c *testCluster) placement(id PartitionID) Placement {
	p, _ := c.View().Placement(id)
	return p
}

func (c *testCluster) move(id PartitionID, nodes ...int32) *Reassign {
	return &Reassign{Moves: []Move{{PartitionID: id, Revision: c.placement(id).Revision, Nodes: nodes}}}
}

// wantedReport returns the report of a group that has the wanted members.
func (c *testCluster) wantedReport(id PartitionID) *ReportMembers {
	p := c.placement(id)
	return &ReportMembers{[]Report{{id, p.Revision, p.Index + 1, p.Wanted, p.Observers}}}
}

func (c *testCluster) replaceDisk(node int32, down ...int32) *ReplaceDisk {
	n, _ := c.View().Node(node)
	return &ReplaceDisk{Node: node, Old: n.Disk, New: c.newID(), Address: n.Address, Down: down}
}

func (c *testCluster) wantNodes(replicas []raftid.Replica, want ...int32) {
	c.t.Helper()
	if got := NodesOf(replicas); !slices.Equal(got, want) {
		c.t.Fatalf("nodes %v, want %v", got, want)
	}
}

func TestVersion1RejectsMembershipCommands(t *testing.T) {
	c := &testCluster{t: t, State: New()}
	c.ok(&CreateCluster{ID: number(1), FirstProducerIDBlock: 1})
	c.register(1)
	for _, command := range []Command{&JoinNode{}, &ReplaceDisk{}, &SetAddress{}, &SetNodeState{}, &Reassign{}, &Rebuild{}, &ReportMembers{}} {
		c.rejected(command, ErrNotFinalized, "oncemq cluster finalize")
	}
	c.rejected(&Finalize{Version2, []Founder{{Node: 2, Disk: c.newID()}}}, ErrInvalidCluster, "node 1 is not among the founders")
	if _, err := c.Apply(Encode(&Finalize{Version: VersionMax + 1})); !errors.Is(err, ErrNewerVersion) {
		t.Errorf("finalizing a later version: %v, want ErrNewerVersion", err)
	}
}

func TestTombstoneNeedsCurrentReport(t *testing.T) {
	c := newTestCluster(t, 4)
	id, old := c.create("t", 1, 2, 3), ReplicaID(3, FirstIncarnation)
	before := c.View()
	c.ok(c.move(id, 4, 1, 2))
	added, outdated := c.placement(id).Wanted[0], c.wantedReport(id)
	if topic, _ := c.View().ByName("t"); !slices.Equal(topic.Partitions[0].Replicas, []int32{4, 1, 2, 3}) || before.Tombstoned(id, added) {
		t.Fatalf("replicas %v; an older view has a tombstone for the new one: %t", topic.Partitions[0].Replicas, before.Tombstoned(id, added))
	}
	c.ok(c.move(id)) // cancel
	c.ok(outdated)
	if p := c.placement(id); p.Wanted[2] != old || c.View().Tombstoned(id, old) || c.View().Tombstoned(id, added) {
		t.Fatalf("after a cancel and an outdated report: %+v", p)
	}
	c.rejected(c.move(id), ErrNoReassignment, `partition 0 of topic "t"`)
	c.ok(c.wantedReport(id))
	if !c.View().Tombstoned(id, added) || !c.placement(id).Settled() {
		t.Fatalf("after the report: %+v", c.placement(id))
	}
	c.ok(c.move(id, 4, 1, 2))
	if again := c.placement(id).Wanted[0]; again <= added {
		t.Errorf("node 4 got replica %x after the tombstone of %x", again, added)
	}
}

func TestInvalidMovesChangeNothing(t *testing.T) {
	c := newTestCluster(t, 4)
	id, other := c.create("t", 1, 2), c.create("u", 1)
	first, second := c.move(id, 1, 3), c.move(id, 1, 4)
	c.ok(first)
	c.rejected(second, ErrConflict, "changed meanwhile")
	c.rejected(&Reassign{Moves: append(c.move(other, 2).Moves, c.move(id, 9).Moves...)}, ErrInvalidAssignment, "node 9 is not registered; choose from")
	c.rejected(c.move(id, 2, 2), ErrInvalidAssignment, "duplicate node 2")
	c.rejected(c.move(PartitionID{id.Topic, 1}, 1), ErrUnknownTopic, "partition 1")
	c.ok(&SetNodeState{Node: 4, State: NodeDecommissioning})
	c.rejected(c.move(id, 4), ErrInvalidAssignment, "node 4 is decommissioning")
	c.rejected(&CreateTopic{Name: "v", ID: c.newID(), Partitions: [][]int32{{4}}}, ErrInvalidAssignment, "node 4 is decommissioning")
}

func TestCancelReturnsToDecommissioningNode(t *testing.T) {
	c := newTestCluster(t, 4)
	id, shrunk := c.create("t", 1, 2, 3), c.create("u", 1, 2, 3, 4)
	c.ok(c.move(id, 1, 2, 4))
	c.ok(c.move(shrunk, 1, 2))
	c.ok(&SetNodeState{Node: 3, State: NodeDecommissioning})
	c.rejected(c.move(shrunk), ErrInvalidAssignment, "only 3 nodes stay")
	c.ok(c.move(id))
	c.wantNodes(c.placement(id).Wanted, 1, 2, 3)

	c.ok(c.move(id, 1, 2, 4))
	p := c.placement(id)
	c.ok(&ReportMembers{[]Report{{id, p.Revision, p.Index + 1, p.Wanted[:2], p.Wanted[2:]}}})
	c.rejected(c.move(id), ErrInvalidAssignment, "node 3 is decommissioning; reassign it instead")
}

func TestCanceledDecommissionKeepsTheVote(t *testing.T) {
	c := newTestCluster(t, 3)
	c.join()
	c.ok(&SetNodeState{Node: 3, State: NodeDecommissioning})
	c.wantNodes(c.placement(MetadataGroup).Wanted, 1, 2, 4)
	c.ok(&SetNodeState{Node: 3, State: NodeActive})
	c.wantNodes(c.placement(MetadataGroup).Wanted, 1, 2, 3)
}

func TestCancelOfDrainLeavesDecommissionAlone(t *testing.T) {
	c := newTestCluster(t, 4)
	cancel := &SetNodeState{Node: 4, From: NodeDrained, State: NodeActive}
	c.ok(&SetNodeState{Node: 4, State: NodeDrained})
	c.ok(cancel)
	c.ok(cancel)
	c.ok(&SetNodeState{Node: 4, State: NodeDecommissioning})
	c.rejected(cancel, ErrConflict, "node 4 is decommissioning, not drained")
}

func TestDiskIsReplacedOnlyWithMajority(t *testing.T) {
	c := newTestCluster(t, 3)
	id := c.create("t", 1, 2, 3)
	c.rejected(c.replaceDisk(2, 3), ErrMajorityAtRisk, "start node 3")
	replace := c.replaceDisk(2)
	c.ok(replace)
	c.ok(replace)
	c.rejected(&JoinNode{Disk: replace.Old, Address: "other:1"}, ErrDiskRetired, "empty directory")
	c.ok(c.replaceDisk(2)) // the new disk may die before it is rebuilt
	c.ok(c.wantedReport(MetadataGroup))
	c.rejected(c.replaceDisk(3), ErrMajorityAtRisk, "wait until its other replica is rebuilt")
	c.rejected(&Rebuild{id, ReplicaID(3, FirstIncarnation)}, ErrMajorityAtRisk, "being rebuilt")
	c.ok(c.wantedReport(id))
	c.ok(c.replaceDisk(3))
	c.ok(c.wantedReport(MetadataGroup))
	c.ok(c.wantedReport(id))

	c.create("single", 1)
	c.rejected(c.replaceDisk(1), ErrMajorityAtRisk, "oncemq cluster recover")
}

// A group may have followed a revision that was superseded before its leader could report.
func TestUnreportedMovesCountForTheMajority(t *testing.T) {
	c := newTestCluster(t, 5)
	id := c.create("t", 1, 2, 3)
	c.ok(c.move(id, 1))
	c.ok(c.move(id, 1, 2, 3))
	c.rejected(c.replaceDisk(1), ErrMajorityAtRisk, `topic "t"`)
	c.rejected(&Rebuild{id, ReplicaID(1, FirstIncarnation)}, ErrMajorityAtRisk, "needs its replica")
	c.ok(c.wantedReport(id))

	c.ok(c.move(MetadataGroup, 1, 2, 3))
	c.ok(c.wantedReport(MetadataGroup))
	c.ok(c.move(MetadataGroup, 3, 4, 5))
	c.ok(c.move(MetadataGroup, 1, 2, 3))
	c.rejected(c.replaceDisk(4, 5), ErrMajorityAtRisk, "the metadata group")
	c.ok(c.wantedReport(MetadataGroup))
	c.ok(c.replaceDisk(4, 5))
}

func TestOnlyTheConflictsTopicGrowsWithTheCluster(t *testing.T) {
	for replicas, settings := range map[int]Settings{1: nil, 3: ConflictsSettings()} {
		c := newTestCluster(t, 1)
		id := c.newID()
		c.ok(&CreateTopic{Name: ConflictsTopic, ID: id, Partitions: [][]int32{{1}}, Settings: settings})
		c.join()
		c.join()
		c.wantNodes(c.placement(PartitionID{Topic: id}).Wanted, []int32{1, 2, 3}[:replicas]...)
	}
}

func TestClusterGrowsAndShrinks(t *testing.T) {
	c := newTestCluster(t, 1)
	offsets := c.create(OffsetsTopic, 1)
	for _, voters := range [][]int32{{1}, {1, 2, 3}, {1, 2, 3}, {1, 2, 3, 4, 5}} {
		c.join()
		c.wantNodes(c.placement(MetadataGroup).Wanted, voters...)
	}
	c.wantNodes(c.placement(offsets).Wanted, 1, 2, 3)
	c.rejected(&JoinNode{Disk: c.newID(), Address: peerAddress(2)}, ErrConflict, "node 2 has the peer address")

	c.ok(&SetNodeState{Node: 1, State: NodeDecommissioning})
	c.ok(&SetNodeState{Node: 2, State: NodeDecommissioning})
	c.rejected(&SetNodeState{Node: 2, State: NodeDrained}, ErrConflict, "decommission 2 --cancel")
	c.rejected(&SetNodeState{Node: 3, State: NodeDecommissioning}, ErrInvalidReplication, "only 2 nodes would stay")
	c.rejected(&SetNodeState{Node: 1, State: NodeRemoved}, ErrConflict, "still has 1 replicas")
	c.ok(c.move(offsets, 3, 4, 5))
	c.ok(c.wantedReport(offsets))
	c.rejected(&SetNodeState{Node: 1, State: NodeRemoved}, ErrConflict, "may still vote")
	c.ok(c.wantedReport(MetadataGroup))
	c.ok(&SetNodeState{Node: 1, State: NodeRemoved})
	c.wantNodes(c.placement(MetadataGroup).Wanted, 3, 4, 5)
	c.wantNodes(c.placement(MetadataGroup).Observers, 2)
	c.rejected(&JoinNode{Disk: c.newID(), Address: "other:1", Node: 1}, ErrInvalidNode, "cannot be used again")
	c.rejected(&RegisterNode{Node: 1, Nonce: c.newID(), Host: "host", Port: 9092}, ErrUnknownNode, "decommissioned")
	c.ok(&JoinNode{Disk: c.newID(), Address: "highest:1", Node: math.MaxInt32})
	c.rejected(&JoinNode{Disk: c.newID(), Address: "next:1"}, ErrInvalidNode, "--node-id")
}

// Under random commands, a replica that was given up is never run again, a node's replica IDs only
// increase and are never below its admission, and a tombstone is permanent.
func TestReplicaIDsAreNeverReused(t *testing.T) {
	for seed := range uint64(*seeds) {
		rng, c := rand.New(rand.NewPCG(seed, 0)), newTestCluster(t, 5)
		id := c.create("t", 1, 2, 3)
		newest, tombstones, lost := map[int32]raftid.Replica{}, map[raftid.Replica]bool{}, map[raftid.Replica]bool{}
		for range 200 {
			_ = c.try(c.randomCommand(rng, id)) // a rejection is one of the outcomes
			p := c.placement(id)
			for _, r := range p.Lost {
				lost[r] = true
			}
			for _, n := range c.View().Nodes() {
				if last := newest[n.ID]; last != 0 && c.View().Tombstoned(id, last) {
					tombstones[last] = true
				}
				if r, ok := p.On(n.ID); ok {
					if r < newest[n.ID] || IncarnationOf(r) < n.Admitted || lost[r] {
						t.Fatalf("seed %d: node %+v runs %x after %x: %+v", seed, n, r, newest[n.ID], p)
					}
					newest[n.ID] = r
				}
			}
			for r := range tombstones {
				if !c.View().Tombstoned(id, r) {
					t.Fatalf("seed %d: %x has lost its tombstone: %+v", seed, r, p)
				}
			}
		}
		if len(tombstones) == 0 || len(lost) == 0 {
			t.Errorf("seed %d reached %d tombstones and %d lost replicas", seed, len(tombstones), len(lost))
		}
	}
}

func (c *testCluster) randomCommand(rng *rand.Rand, id PartitionID) Command {
	p, node := c.placement(id), rng.Int32N(5)+1
	switch rng.IntN(8) {
	case 0:
		return c.move(id, node, node%5+1, (node+1)%5+1)
	case 1:
		return c.move(id)
	case 2:
		return c.replaceDisk(node)
	case 3:
		return &Rebuild{id, p.Live[rng.IntN(len(p.Live))]}
	case 4:
		return c.wantedReport(MetadataGroup)
	case 5: // the learners are removed, and the voters stay
		return &ReportMembers{[]Report{{id, p.Revision, p.Index + 1, p.Voters, nil}}}
	}
	return c.wantedReport(id)
}
