package planner

import (
	"cmp"
	"slices"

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

// Balance spreads each partition over racks, and then evens out the nodes' replica counts, bytes
// and preferred leaders, as far as the copies fit. The moves record reason.
func Balance(c Cluster, reason metadata.Reason) []metadata.Move {
	l := newLayout(c)
	movable := slices.DeleteFunc(slices.Clone(l.partitions), func(p *partition) bool {
		return p.placement.Pinned && !c.IncludePinned || !p.placement.Settled() || len(p.faulty) > 0 ||
			slices.ContainsFunc(p.nodes, func(n *plannedNode) bool { return !n.Up || !n.staying })
	})
	l.spreadRacks(movable)
	l.evenOut(func(n *plannedNode) int64 { return int64(n.replicas) }, 1, func(from, to *plannedNode) bool { return l.shiftReplicas(movable, from, to) })
	l.evenOut(func(n *plannedNode) int64 { return n.bytes }, bytesToleranceMin, func(from, to *plannedNode) bool { return swapReplicas(movable, from, to) })
	balanceLeaders(movable)
	return l.moves(reason)
}

// CountWithoutSpace returns how many more partitions than planned Balance would move if all disks had
// room.
func CountWithoutSpace(c Cluster, planned []metadata.Move) int {
	c.Disks = nil
	return max(len(Balance(c, metadata.ForBalance))-len(planned), 0)
}

func (l *layout) spreadRacks(partitions []*partition) {
	for _, p := range partitions {
		for _, from := range slices.Backward(p.nodes) {
			if to := l.spare(p, from, optional); to != nil && p.neighbors(to, from) < p.neighbors(from, nil) {
				p.move(from, to)
			}
		}
	}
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

// canMove reports whether a replica fits on another node, and can go there without using fewer racks.
func (p *partition) canMove(from, to *plannedNode) bool {
	return p.isOn(from) && !p.isOn(to) && p.neighbors(to, from) <= p.neighbors(from, nil) && p.fits(to, optional)
}

// shiftReplicas moves replicas until one of two nodes has the mean count, and at least one. Each
// topic gives its share first, so that a new node does not get whole topics.
func (l *layout) shiftReplicas(partitions []*partition, from, to *plannedNode) (moved bool) {
	total := 0
	for _, n := range l.targets {
		total += n.replicas
	}
	mean, before := total/len(l.targets), from.replicas
	left := max(min(from.replicas-mean, mean-to.replicas, (from.replicas-to.replicas)/2), 1)
	share, quota := left, map[metadata.ID]int{}
	for topic, replicas := range from.byTopic {
		quota[topic] = replicas * share / before
	}
	for _, anyTopic := range []bool{false, true} {
		for _, p := range partitions {
			if left > 0 && to.belowLimit() && p.canMove(from, to) && (anyTopic || quota[p.id.Topic] > 0) {
				p.move(from, to)
				quota[p.id.Topic]--
				left--
			}
		}
	}
	return left < share
}

// swapReplicas exchanges large replicas of one node for small ones of another, which keeps their
// counts, as long as that brings their bytes closer.
func swapReplicas(partitions []*partition, from, to *plannedNode) (swapped bool) {
	bySize := func(from, to *plannedNode) []*partition {
		list := slices.DeleteFunc(slices.Clone(partitions), func(p *partition) bool { return !p.canMove(from, to) })
		slices.SortStableFunc(list, func(a, b *partition) int { return cmp.Compare(a.bytes, b.bytes) })
		return list
	}
	small := bySize(to, from)
	for _, large := range slices.Backward(bySize(from, to)) {
		if len(small) == 0 || large.bytes <= small[0].bytes {
			break
		}
		// The earlier swaps have taken some of the room.
		fit := large.fits(to, optional) && small[0].fits(from, optional)
		if fit && large.bytes-small[0].bytes <= (from.bytes-to.bytes)/2 {
			large.move(from, to)
			small[0].move(to, from)
			small, swapped = small[1:], true
		}
	}
	return swapped
}

// balanceLeaders reorders replicas, which copies nothing, until no partition has a follower on a
// node with two preferred leaders fewer than its own.
func balanceLeaders(partitions []*partition) {
	for changed := true; changed; {
		changed = false
		for _, p := range partitions {
			best := slices.MinFunc(p.nodes, func(a, b *plannedNode) int { return cmp.Compare(a.leaders, b.leaders) })
			if best.Up && p.nodes[0].leaders-best.leaders >= 2 {
				nodes := slices.Clone(p.nodes)
				nodes[slices.Index(nodes, best)], nodes[0] = nodes[0], best
				p.set(nodes)
				changed = true
			}
		}
	}
}
