package metadata

import (
	"cmp"
	"slices"
)

// LeaderLoad is how many partitions prefer a node as their leader.
type LeaderLoad struct {
	// Own counts the partitions that are being spread, such as those of one topic.
	Own int
	// Total counts all partitions. It only breaks ties, or else a topic could get all its leaders on
	// one node to make up for other topics.
	Total int
}

func (l LeaderLoad) compare(other LeaderLoad) int {
	return cmp.Or(cmp.Compare(l.Own, other.Own), cmp.Compare(l.Total, other.Total))
}

func (l LeaderLoad) plus(n int) LeaderLoad { return LeaderLoad{Own: l.Own + n, Total: l.Total + n} }

// SpreadLeaders reorders the replicas of partitions in place, until no other order would make the
// loads of their nodes more even. loadOf returns a node's load, including these partitions, and
// whether the node may become a preferred leader.
//
// One change at a time is not always enough. If nodes 1, 2 and 3 lead two, one and no partitions,
// and node 3 follows only node 2, then node 2 must give to node 3 and take from node 1. So
// leadership shifts along chains, which change only the loads at their ends.
func SpreadLeaders(partitions [][]int32, loadOf func(node int32) (_ LeaderLoad, mayLead bool)) {
	g := leaderGraph{byID: map[int32]*leaderNode{}}
	for _, replicas := range partitions {
		for _, id := range replicas {
			if g.byID[id] == nil {
				n := &leaderNode{id: id}
				n.load, n.mayLead = loadOf(id)
				g.byID[id] = n
				g.nodes = append(g.nodes, n)
			}
		}
		g.byID[replicas[0]].record(replicas)
	}

	// If the busiest node has no chain, no chain from another node can give it one.
	for givers := slices.Clone(g.nodes); len(givers) > 0; {
		from := slices.MaxFunc(givers, func(a, b *leaderNode) int { return a.load.compare(b.load) })
		if !g.shift(from) {
			givers = slices.DeleteFunc(givers, func(n *leaderNode) bool { return n == from })
		}
	}
}

// leaderGraph links each preferred leader to the followers of its partitions.
type leaderGraph struct {
	nodes []*leaderNode
	byID  map[int32]*leaderNode
}

type leaderNode struct {
	id      int32
	load    LeaderLoad
	mayLead bool
	// led lists the partitions whose preferred leader is or was this node, by their other nodes.
	led map[int32][][]int32
}

// record adds a partition to those of its preferred leader.
func (n *leaderNode) record(replicas []int32) {
	if n.led == nil {
		n.led = map[int32][][]int32{}
	}
	for _, follower := range replicas[1:] {
		n.led[follower] = append(n.led[follower], replicas)
	}
}

// ledWith returns a partition that n leads and that has a replica on follower, or nil.
func (n *leaderNode) ledWith(follower int32) []int32 {
	for led := n.led[follower]; len(led) > 0; led = led[1:] {
		if led[0][0] == n.id {
			return led[0]
		}
		n.led[follower] = led[1:]
	}
	return nil
}

// shift passes one leadership from a node to the least loaded one that a chain reaches, and reports
// whether that was an improvement. Its cost does not depend on the number of partitions.
func (g leaderGraph) shift(from *leaderNode) bool {
	// via is the partition through which the breadth-first search reached each node.
	via := map[*leaderNode][]int32{from: nil}
	to := from
	for queue := []*leaderNode{from}; len(queue) > 0; queue = queue[1:] {
		if queue[0].load.compare(to.load) < 0 {
			to = queue[0]
		}
		for _, next := range g.nodes {
			if _, seen := via[next]; seen || !next.mayLead {
				continue
			}
			if replicas := queue[0].ledWith(next.id); replicas != nil {
				via[next] = replicas
				queue = append(queue, next)
			}
		}
	}
	if to.load.plus(1).compare(from.load) >= 0 {
		return false
	}

	to.load = to.load.plus(1)
	from.load = from.load.plus(-1)
	for to != from {
		replicas := via[to]
		previous := g.byID[replicas[0]]
		makePreferred(replicas, to.id)
		to.record(replicas)
		to = previous
	}
	return true
}

// makePreferred moves leader to the front of replicas.
func makePreferred(replicas []int32, leader int32) {
	at := slices.Index(replicas, leader)
	replicas[0], replicas[at] = replicas[at], replicas[0]
}
