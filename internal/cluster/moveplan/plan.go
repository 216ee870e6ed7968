// Package moveplan chooses the nodes to which replicas move: away from nodes that leave or are
// dead, for another replication factor, and for balance. It is pure, and its plans are
// deterministic.
//
// A plan is only a proposal. Package metadata validates each move again when it applies it, and
// rejects one whose partition has changed in between.
//
// Invariants:
//
//  1. A replica moves only to a node that is up, stays in the cluster, is below its partition
//     limit and has room for it.
//  2. Only ChangeFactor and Grow change the number of a partition's replicas.
//  3. Balance leaves alone the partitions that are pinned, are moving, or have a replica that is
//     faulty or on a node that is down. It puts no partition on fewer racks.
//  4. Partitions that have the same nodes keep having the same if their topic is kept together
//     (settings.PlaceTogether). They part only for lack of room, for faulty replicas, or because an
//     operator pins or moves some or cancels a move. Balance then gathers them again.
//  5. A topic's preferred leaders are spread before the nodes' totals are evened out. The topics
//     that are kept together are spread among themselves, as if each were one partition.
package moveplan

import (
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Cluster is what a plan is made from.
type Cluster struct {
	View *metadata.View
	// Nodes has what the metadata lacks, by node ID. A node without an entry is down.
	Nodes map[int32]Node
	// Bytes is the size of one replica by Raft group. A group without an entry is empty.
	Bytes map[uint64]int64
	// Disks has the nodes' space. A node without an entry counts as having enough, since it still
	// checks each copy itself.
	Disks map[int32]Disk
	// Faulty has the nodes whose replica is not intact, by Raft group.
	Faulty map[uint64][]int32
	// IncludePinned lets Balance move the partitions that an operator has placed.
	IncludePinned bool
}

// Node is the condition of a node.
type Node struct {
	Up bool
	// Dead means that it has been silent for so long that its replicas should move.
	Dead bool
	// Steady means that it has been up for long enough to be relied on again.
	Steady bool
	// PartitionsMax limits its replicas; 0 means no limit.
	PartitionsMax int
}

// layout is the wanted replicas of all partitions while a plan is made.
type layout struct {
	nodes      map[int32]*plannedNode
	targets    []*plannedNode // the nodes that may be given replicas, by ID
	partitions []*partition
}

type plannedNode struct {
	Node
	id      int32
	rack    string
	staying bool
	awaited bool // metadata.Node.Awaited
	space
	// The totals of its wanted replicas.
	replicas, leaders int
	bytes             int64
	replicasByTopic   map[metadata.ID]int
	// leadersByClass counts the partitions with partition.counted that prefer it as their leader.
	leadersByClass map[metadata.ID]int
	// togetherLeaders counts all such partitions of the topics that are kept together.
	togetherLeaders int
}

type partition struct {
	id        metadata.PartitionID
	group     uint64
	placement metadata.Placement
	policy    settings.Placement // of its topic
	bytes     int64
	faulty    []int32
	nodes     []*plannedNode // preferred leader first
	// counted is false for all but one partition of a topic that is kept together.
	counted bool
	// lacksSpace is set if only disk space has kept a replica from a node.
	lacksSpace bool
	// lowersGoal is metadata.Move.LowersGoal, which needs a move even if the nodes stay.
	lowersGoal bool
}

func newLayout(c Cluster) *layout {
	l := &layout{nodes: map[int32]*plannedNode{}}
	for _, b := range c.View.Brokers() {
		member, _ := c.View.Node(b.ID)
		n := &plannedNode{
			Node:    c.Nodes[b.ID],
			id:      b.ID,
			rack:    b.Rack,
			staying: member.State.Staying(),
			awaited: member.Awaited,
			space:   spaceOf(c, b.ID),

			replicasByTopic: map[metadata.ID]int{},
			leadersByClass:  map[metadata.ID]int{},
		}
		l.nodes[b.ID] = n
		if n.Up && n.staying {
			l.targets = append(l.targets, n)
		}
	}
	for _, t := range c.View.All() {
		policy := settings.TopicPlacement(t.Settings)
		first := t.FirstUnpinned()
		for i, stored := range t.Partitions {
			p := &partition{
				id:        metadata.PartitionID{Topic: t.ID, Partition: int32(i)},
				group:     stored.Group,
				placement: stored.Placement(),
				policy:    policy,
				bytes:     c.Bytes[stored.Group],
				faulty:    c.Faulty[stored.Group],
				counted:   policy != settings.PlaceTogether || i == first,
			}
			var nodes []*plannedNode
			for _, id := range stored.Replicas[:stored.ReplicationFactor()] {
				nodes = append(nodes, l.nodes[id])
			}
			p.set(nodes)
			l.partitions = append(l.partitions, p)
		}
	}
	return l
}

// set changes the partition's nodes and their totals.
func (p *partition) set(nodes []*plannedNode) {
	p.count(-1)
	p.nodes = nodes
	p.count(1)
}

func (p *partition) count(times int) {
	for i, n := range p.nodes {
		n.replicas += times
		n.bytes += int64(times) * p.bytes
		n.incoming += int64(times) * p.bytesReserved(n)
		n.replicasByTopic[p.id.Topic] += times
		if i > 0 {
			continue
		}

		n.leaders += times
		if p.counted {
			n.leadersByClass[p.class()] += times
		}
		if p.policy == settings.PlaceTogether {
			n.togetherLeaders += times
		}
	}
}

// class names the partitions that are spread among themselves: those of one topic, or those of all
// the topics that are kept together.
func (p *partition) class() metadata.ID {
	if p.policy == settings.PlaceTogether {
		return togetherClass
	}
	return p.id.Topic
}

// togetherClass is the class of the topics that are kept together. No topic has this ID.
var togetherClass = metadata.ID{}

func (p *partition) nodeIDs() []int32 {
	ids := make([]int32, len(p.nodes))
	for i, n := range p.nodes {
		ids[i] = n.id
	}
	return ids
}

// hasNewNodes reports whether the plan has changed the partition's nodes or their order.
func (p *partition) hasNewNodes() bool {
	return !slices.Equal(p.nodeIDs(), metadata.NodesOf(p.placement.Wanted))
}

func (p *partition) isOn(n *plannedNode) bool { return slices.Contains(p.nodes, n) }

// votesOn reports whether a node has a complete replica, wanted or not.
func (p *partition) votesOn(n *plannedNode) bool {
	replica, ok := p.placement.On(n.id)
	return ok && slices.Contains(p.placement.Voters, replica)
}

// moves returns a move for each partition whose nodes differ from the metadata.
func (l *layout) moves(reason metadata.Reason) []metadata.Move {
	var moves []metadata.Move
	for _, p := range l.partitions {
		if p.lowersGoal || p.hasNewNodes() {
			moves = append(moves, metadata.Move{
				PartitionID: p.id, Revision: p.placement.Revision, Nodes: p.nodeIDs(), Pinned: p.placement.Pinned, LowersGoal: p.lowersGoal,
				Reason: p.reasonFor(reason),
			})
		}
	}
	return moves
}

// reasonFor returns the reason that a new move records. Withdrawing a move also undoes the one that
// it has replaced, so an automatic move inherits any reason other than balancing.
func (p *partition) reasonFor(reason metadata.Reason) metadata.Reason {
	if reason != metadata.ByOperator && p.placement.Previous != nil && p.placement.Reason != metadata.ForBalance {
		return p.placement.Reason
	}
	return reason
}
