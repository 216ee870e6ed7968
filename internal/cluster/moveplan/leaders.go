package moveplan

import (
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// This file holds the rules for preferred leaders. Their first goal is that the nodes lead equal
// shares of each class; see partition.class. Among the ways to reach it, they choose one that evens
// out the partitions that the nodes lead.

func (u unit) leader() *plannedNode { return u.nodes()[0] }

// prefer makes one of the unit's nodes its preferred leader.
func (u unit) prefer(leader *plannedNode) {
	nodes := slices.Clone(u.nodes())
	nodes[slices.Index(nodes, leader)], nodes[0] = nodes[0], leader
	u.set(nodes)
}

// isCounted reports whether the unit is part of its leader's share. Of a topic that is kept together
// but split, only one unit is.
func (u unit) isCounted() bool {
	return slices.ContainsFunc(u, func(p *partition) bool { return p.counted })
}

// share returns how much of the unit's class a node leads.
func (u unit) share(n *plannedNode) int { return n.leadersByClass[u[0].class()] }

// classesOf groups the counted units by class.
func classesOf(units []unit) (classes [][]unit) {
	index := map[metadata.ID]int{}
	for _, u := range units {
		if !u.isCounted() {
			continue
		}

		at, known := index[u[0].class()]
		if !known {
			at = len(classes)
			index[u[0].class()] = at
			classes = append(classes, nil)
		}
		classes[at] = append(classes[at], u)
	}
	return classes
}

// balanceLeaders reorders the replicas of units, which copies nothing.
func (l *layout) balanceLeaders(units []unit) {
	classes := classesOf(units)
	together := slices.DeleteFunc(slices.Clone(units), func(u unit) bool { return u[0].policy != settings.PlaceTogether })

	// Each class changes the totals that break the ties of the others.
	for changed := true; changed; {
		changed = evenOutSizes(together)
		for _, class := range classes {
			changed = l.spreadLeaders(class) || changed
		}
	}
}

// spreadLeaders evens out the nodes' shares of a class, and reports whether it has changed a unit.
func (l *layout) spreadLeaders(class []unit) (changed bool) {
	lists := make([][]int32, len(class))
	for i, u := range class {
		lists[i] = u[0].nodeIDs()
	}

	metadata.SpreadLeaders(lists, func(id int32) (metadata.LeaderLoad, bool) {
		n := l.nodes[id]
		load := metadata.LeaderLoad{Own: class[0].share(n), Total: n.leaders}
		if class[0][0].policy == settings.PlaceTogether {
			load.Total = load.Own // these units differ in size, so evenOutSizes breaks their ties
		}
		return load, n.Up && n.staying
	})

	for i, u := range class {
		if leader := l.nodes[lists[i][0]]; leader != u.leader() {
			u.prefer(leader)
			changed = true
		}
	}
	return changed
}

// evenOutSizes evens out how many partitions of topics that are kept together the nodes lead, as far
// as their shares stay as even. It reports whether it has changed a unit.
func evenOutSizes(together []unit) (changed bool) {
	for _, u := range together {
		for _, to := range u.nodes()[1:] {
			if to.Up && to.staying && u.handOver(to, together) {
				changed = true
				break
			}
		}
	}
	return changed
}

// handOver gives the unit's leadership to a follower, by itself or in exchange for that of a smaller
// unit, if that brings the two nodes' togetherLeaders closer.
func (u unit) handOver(to *plannedNode, together []unit) bool {
	from := u.leader()
	difference := from.togetherLeaders - to.togetherLeaders
	if len(u) < difference && u.leadersStaySpread(from, to) {
		u.prefer(to)
		return true
	}
	if difference < 2 || !from.Up || !from.staying {
		return false
	}

	for _, other := range together {
		gain := len(u) - len(other)
		if gain > 0 && gain < difference && other.leader() == to && other.isOn(from) && u.isCounted() == other.isCounted() {
			u.prefer(to)
			other.prefer(from)
			return true
		}
	}
	return false
}

// copyLeaders evens out the shares that balanceLeaders could not, because a node lacks the replicas.
func (l *layout) copyLeaders(units []unit) {
	for _, class := range classesOf(units) {
		slices.SortStableFunc(class, compareBytes)
		share := func(n *plannedNode) int64 { return int64(class[0].share(n)) }
		l.evenOut(share, 1, func(from, to *plannedNode) bool { return l.shiftLeaders(class, from, to) })
	}
}

// shiftLeaders moves leaders of a class until one of two nodes has about the mean share, and at least
// one.
func (l *layout) shiftLeaders(class []unit, from, to *plannedNode) (moved bool) {
	mean := len(class) / len(l.targets)
	for _, u := range class {
		if moved && (u.share(from) <= mean+1 || u.share(to) >= mean) {
			break
		}
		if u.leader() == from && u.moveLeaderTo(to) {
			moved = true
		}
	}
	return moved
}

// moveLeaderTo makes a node the unit's preferred leader, and reports whether that was possible. If
// the node has no replica, it gets that of the fullest node that can give one up.
func (u unit) moveLeaderTo(to *plannedNode) bool {
	if !u.isOn(to) {
		var from *plannedNode
		for _, n := range u.nodes() {
			if u.canMove(n, to) && u.staysSpread(n, to) && (from == nil || n.replicas > from.replicas) {
				from = n
			}
		}
		if from == nil || !u.withinLimit(to) {
			return false
		}
		u.move(from, to)
	}

	u.prefer(to)
	return true
}

// leadersStaySpread reports whether a node can take the position of from in the unit without making
// the shares less even.
func (u unit) leadersStaySpread(from, to *plannedNode) bool {
	return u.leader() != from || u.share(from) > u.share(to) || !u.isCounted()
}

// swapKeepsLeadersSpread reports whether a replica on from can be exchanged for one of other on to
// without making the shares less even. An exchange of two leaders of one class changes no share.
func (u unit) swapKeepsLeadersSpread(other unit, from, to *plannedNode) bool {
	bothLead := u.leader() == from && other.leader() == to && u.isCounted() && other.isCounted()
	return bothLead && u[0].class() == other[0].class() || u.leadersStaySpread(from, to) && other.leadersStaySpread(to, from)
}

// wouldLead reports whether a new replica on a node would be the unit's preferred leader. It
// replaces the replica on from, or is added if from is nil.
func (u unit) wouldLead(n, from *plannedNode) bool {
	if from != nil {
		return from == u.leader()
	}
	return u.share(u.leader())-u.share(n) >= 2 && u.isCounted() && !u.isPinned()
}

// rankAsLeader orders the nodes for such a replica, lowest first, by how well it would spread the
// leaders.
func (u unit) rankAsLeader(n, from *plannedNode) int {
	if !u.wouldLead(n, from) {
		return math.MaxInt
	}
	return u.share(n)
}
