package moveplan

import (
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
)

// Disk is the space on a node.
type Disk struct {
	// Room is the bytes that copies may take, and may be negative.
	Room int64
	// Stored has the size of each local replica, by Raft group.
	Stored map[uint64]int64
	// Waiting has the copies that the node holds back because they do not fit.
	Waiting copyspace.Waiting
}

// urgency decides how much of a node's room a copy may take.
type urgency int

const (
	// A required copy is one that an operator waits for. It may take all of the room.
	required urgency = iota
	// An optional copy, for balance or in place of a dead node, leaves a tenth of the node's capacity
	// for the growth of its topics. That also keeps a move that was withdrawn for lack of room from
	// being planned again at once.
	optional
)

const optionalReserveDivisor = 10

// space is a node's disk while a plan is made.
type space struct {
	disk     Disk
	measured bool
	// capacity is the node's replicas and its room together. It leaves out what other programs use.
	capacity int64
	// incoming is what its wanted replicas have yet to copy. Replicas that leave are not subtracted,
	// since they stay until their own moves have ended.
	incoming int64
}

func spaceOf(c Cluster, node int32) space {
	disk, measured := c.Disks[node]
	s := space{disk: disk, measured: measured, capacity: max(disk.Room, 0)}
	for _, bytes := range disk.Stored {
		s.capacity += bytes
	}
	return s
}

// bytesToCopy returns what a node lacks of a complete replica.
func (p *partition) bytesToCopy(n *plannedNode) int64 {
	if p.votesOn(n) {
		return 0
	}
	return max(p.bytes-n.disk.Stored[p.group], 0)
}

// isHeldOn reports whether a node holds back its copy of the partition.
func (p *partition) isHeldOn(n *plannedNode) bool { return n.disk.Waiting[raftid.Group(p.group)] > 0 }

// bytesReserved returns the room that a wanted replica keeps from other plans. A move that does not
// fit keeps none, or it would block all smaller ones. A repair has no other place to go.
func (p *partition) bytesReserved(n *plannedNode) int64 {
	if p.isHeldOn(n) && !p.placement.Repairing() {
		return 0
	}
	return p.bytesToCopy(n)
}

// fits reports whether a node that is not among the unit's wanted ones has room for its replicas.
func (u unit) fits(n *plannedNode, urgent urgency) bool {
	if !n.measured || u.copiesTo(n) == 0 {
		return true
	}

	room := n.disk.Room - n.incoming
	if urgent == optional {
		room -= n.capacity / optionalReserveDivisor
	}
	for _, p := range u {
		room -= p.bytesToCopy(n)
	}
	return room >= 0
}

// Backlog is the automatic moves that cannot start.
type Backlog struct {
	// Stranded has, for each decommissioning node that has any, the number of its replicas for which
	// there is no spare node.
	Stranded map[int32]int
	// LacksSpace has the Raft groups that would get a new replica if a node had room for it.
	LacksSpace map[uint64]bool
}

// FindBacklog returns what Evacuate and Grow leave undone.
func FindBacklog(c Cluster) Backlog {
	l := newLayout(c)
	l.evacuate(c)
	l.grow(c)

	b := Backlog{Stranded: map[int32]int{}, LacksSpace: map[uint64]bool{}}
	for id, n := range l.nodes {
		if !n.staying && n.replicas > 0 {
			b.Stranded[id] = n.replicas
		}
	}
	for _, p := range l.partitions {
		if p.lacksSpace {
			b.LacksSpace[p.group] = true
		}
	}
	return b
}
