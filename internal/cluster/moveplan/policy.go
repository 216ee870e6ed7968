package moveplan

import (
	"cmp"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// This file holds the steps of Balance that bring a topic to its dedup.placement.

// gather gives the partitions of each topic that is kept together the nodes of one of them: those
// that share the fewest racks, and then those that take the fewest copies. A topic stays apart if
// all such nodes lack room for it, or would cost one of its partitions a rack.
func gather(partitions []*partition) {
	for _, topic := range groupTogether[[]*partition](partitions, func(p *partition) int { return len(p.nodes) }) {
		if len(topic) == 1 {
			continue
		}

		var best gathering
		for _, u := range unitsOf(topic) {
			g, fits := gatheringAt(u, topic)
			if fits && (best.nodes == nil || g.compare(best) < 0) {
				best = g
			}
		}
		if best.nodes != nil {
			unit(topic).set(best.nodes)
		}
	}
}

// gathering is the cost of giving all partitions of a topic the same nodes.
type gathering struct {
	nodes               []*plannedNode
	sharedRacks, copies int
}

func gatheringAt(host unit, topic []*partition) (g gathering, fits bool) {
	g.nodes = host.nodes()
	racks := countRacks(g.nodes)
	if slices.ContainsFunc(topic, func(p *partition) bool { return countRacks(p.nodes) > racks }) {
		return g, false
	}

	for _, n := range g.nodes {
		absent := unit(slices.DeleteFunc(slices.Clone(topic), func(p *partition) bool { return p.isOn(n) }))
		if len(absent) > 0 && (!absent.withinLimit(n) || !absent.fits(n, optional)) {
			return g, false
		}
		g.sharedRacks += host.neighbors(n, nil)
		g.copies += absent.copiesTo(n)
	}
	return g, true
}

func (g gathering) compare(other gathering) int {
	return cmp.Or(cmp.Compare(g.sharedRacks, other.sharedRacks), cmp.Compare(g.copies, other.copies))
}

// scatter evens out the replicas of each topic with dedup.placement=spread. The nodes' totals alone
// would leave a topic on a few nodes if other topics fill the rest.
func (l *layout) scatter(units []unit) {
	for _, u := range units {
		if u[0].policy != settings.PlaceSpread {
			continue
		}

		topic := u[0].id.Topic
		for _, from := range u.nodes() {
			best := from
			for _, to := range l.targets {
				if to.replicasByTopic[topic] < best.replicasByTopic[topic] && u.withinLimit(to) && u.canMove(from, to) {
					best = to
				}
			}
			if from.replicasByTopic[topic]-best.replicasByTopic[topic] >= 2 {
				u.move(from, best)
			}
		}
	}
}

// staysSpread reports whether a replica can move without undoing scatter.
func (u unit) staysSpread(from, to *plannedNode) bool {
	topic := u[0].id.Topic
	return u[0].policy != settings.PlaceSpread || from.replicasByTopic[topic] > to.replicasByTopic[topic]
}

// swapStaysSpread reports whether a replica on from can be exchanged for one of other on to without
// undoing scatter. An exchange within a topic changes none of its counts.
func (u unit) swapStaysSpread(other unit, from, to *plannedNode) bool {
	return u[0].id.Topic == other[0].id.Topic || u.staysSpread(from, to) && other.staysSpread(to, from)
}
