package moveplan

import (
	"cmp"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

const (
	// tolerancePercent is the difference between two nodes that is left alone, relative to the
	// larger one.
	tolerancePercent = 10
	// bytesToleranceMin is a difference that is never worth copying, so that retention and small
	// topics cause no moves.
	bytesToleranceMin = 1 << 30
)

// Balance brings each topic to its dedup.placement and spreads each partition over racks. It then
// spreads the preferred leaders of each class, and evens out the nodes' replica counts and bytes, as
// far as the copies fit. The moves record reason.
func Balance(c Cluster, reason metadata.Reason) []metadata.Move {
	l := newLayout(c)
	movable := l.movable(c.IncludePinned)

	// A later step can make way for an earlier one, which the next plan must not be left to find.
	// The repetition ends, because each step improves its own goal and harms no more
	// important one. The leaders of a class are more important than counts and bytes. They still come
	// last, since the copies for those often spread them too.
	for changed := true; changed; {
		before := make([][]*plannedNode, len(movable))
		for i, p := range movable {
			before[i] = p.nodes
		}

		gather(movable)
		l.spreadRacks(movable)
		units := unitsOf(movable)
		l.scatter(units)
		l.evenOut(func(n *plannedNode) int64 { return int64(n.replicas) }, 1, func(from, to *plannedNode) bool { return l.shiftReplicas(units, from, to) })
		l.evenOut(func(n *plannedNode) int64 { return n.bytes }, bytesToleranceMin, func(from, to *plannedNode) bool { return swapReplicas(units, from, to) })
		l.balanceLeaders(units)
		l.copyLeaders(units)

		changed = !slices.EqualFunc(movable, before, func(p *partition, nodes []*plannedNode) bool { return slices.Equal(p.nodes, nodes) })
	}
	return l.moves(reason)
}

// movable returns the partitions that Balance may move. A topic that is kept together is left out
// while any of its partitions that are not pinned is moving or unhealthy.
func (l *layout) movable(includePinned bool) []*partition {
	unpinned := slices.DeleteFunc(slices.Clone(l.partitions), func(p *partition) bool { return p.placement.Pinned && !includePinned })
	busy := func(p *partition) bool {
		return !p.placement.Settled() || len(p.faulty) > 0 ||
			slices.ContainsFunc(p.nodes, func(n *plannedNode) bool { return !n.Up || !n.staying })
	}

	waiting := map[metadata.ID]bool{}
	for _, p := range unpinned {
		if p.policy == settings.PlaceTogether && busy(p) {
			waiting[p.id.Topic] = true
		}
	}
	return slices.DeleteFunc(unpinned, func(p *partition) bool { return waiting[p.id.Topic] || busy(p) })
}

// CountWithoutSpace returns how many more partitions than planned Balance would move if all disks had
// room.
func CountWithoutSpace(c Cluster, planned []metadata.Move) int {
	c.Disks = nil
	return max(len(Balance(c, metadata.ForBalance))-len(planned), 0)
}

// spreadRacks moves replicas out of the racks that they share.
func (l *layout) spreadRacks(partitions []*partition) {
	spread := func(units []unit, newRackOnly bool) {
		for _, u := range units {
			for _, from := range slices.Backward(u.nodes()) {
				to := l.spare(u, from, optional)
				if to == nil || newRackOnly && u.neighbors(to, from) > 0 {
					continue
				}
				if u.neighbors(to, from) < u.neighbors(from, nil) {
					u.move(from, to)
				}
			}
		}
	}
	spread(unitsOf(partitions), false)

	// A topic is split only for a new rack that lacks the room for all of it. gather would undo any
	// other split, and Balance would never end.
	spread(unit(partitions).singles(), true)
}

// evenOut calls reduce for pairs of nodes whose loads differ by more than the tolerance and by more
// than least, the extremes first, until none succeeds. Each success must bring the pair closer.
func (l *layout) evenOut(load func(*plannedNode) int64, least int64, reduce func(from, to *plannedNode) bool) {
	nodes := slices.Clone(l.targets)
	for reduced := true; reduced; {
		slices.SortStableFunc(nodes, func(a, b *plannedNode) int { return cmp.Compare(load(b), load(a)) })
		reduced = slices.ContainsFunc(nodes, func(from *plannedNode) bool {
			for _, to := range slices.Backward(nodes) {
				if load(from)-load(to) > max(load(from)*tolerancePercent/100, least) && reduce(from, to) {
					return true
				}
			}
			return false
		})
	}
}

// canMove reports whether a unit's replicas fit on another node, and can go there without using
// fewer racks.
func (u unit) canMove(from, to *plannedNode) bool {
	return u.isOn(from) && !u.isOn(to) && u.neighbors(to, from) <= u.neighbors(from, nil) && u.fits(to, optional)
}

// shiftReplicas moves replicas until one of two nodes has the mean count, and at least one. Each
// topic gives its quota first, so that a new node does not get whole topics. The topics that can
// only move whole have one quota between them.
func (l *layout) shiftReplicas(units []unit, from, to *plannedNode) (moved bool) {
	total := 0
	for _, n := range l.targets {
		total += n.replicas
	}
	mean := total / len(l.targets)
	left := max(min(from.replicas-mean, mean-to.replicas, (from.replicas-to.replicas)/2), 1)

	planned := left
	quota := map[metadata.ID]int{}
	for _, p := range l.partitions {
		if p.isOn(from) {
			quota[p.class()]++
		}
	}
	for key, replicas := range quota {
		quota[key] = replicas * planned / from.replicas
	}

	for _, anyTopic := range []bool{false, true} {
		for _, u := range units {
			// A unit that is larger than half the difference would only reverse it.
			closer := 2*len(u) <= from.replicas-to.replicas
			due := anyTopic || 2*quota[u[0].class()] >= len(u)
			if left > 0 && closer && due && u.withinLimit(to) && u.canMove(from, to) && u.staysSpread(from, to) && u.leadersStaySpread(from, to) {
				u.move(from, to)
				quota[u[0].class()] -= len(u)
				left -= len(u)
			}
		}
	}
	return left < planned
}

// swapReplicas exchanges large units of one node for small ones of another, as long as that brings
// their bytes closer. The two have the same number of partitions, which keeps the nodes' counts.
func swapReplicas(units []unit, from, to *plannedNode) (swapped bool) {
	bySize := func(from, to *plannedNode) []unit {
		list := slices.DeleteFunc(slices.Clone(units), func(u unit) bool { return !u.canMove(from, to) })
		slices.SortStableFunc(list, compareBytes)
		return list
	}
	byCount := map[int][]unit{}
	for _, u := range bySize(to, from) {
		byCount[len(u)] = append(byCount[len(u)], u)
	}

	for _, large := range slices.Backward(bySize(from, to)) {
		candidates := byCount[len(large)]
		at := slices.IndexFunc(candidates, func(u unit) bool {
			return large.swapStaysSpread(u, from, to) && large.swapKeepsLeadersSpread(u, from, to)
		})
		if at < 0 {
			continue
		}
		small := candidates[at]
		gain := large.bytes() - small.bytes()

		// The earlier swaps have taken some of the room.
		if gain > 0 && gain <= (from.bytes-to.bytes)/2 && large.canMove(from, to) && small.canMove(to, from) {
			large.move(from, to)
			small.move(to, from)
			byCount[len(large)], swapped = slices.Delete(candidates, at, at+1), true
		}
	}
	return swapped
}
