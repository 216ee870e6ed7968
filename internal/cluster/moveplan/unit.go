package moveplan

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// unit is the partitions that a plan moves as one. They have the same nodes in the same order. A
// unit has one partition, unless its topic is kept together.
//
// Units follow from the wanted nodes, and not from how far the copies are. So a topic that is half
// way through one move is still one unit for the next.
type unit []*partition

// unitsOf groups partitions, in the order of each unit's first one.
func unitsOf(partitions []*partition) []unit {
	return groupTogether[unit](partitions, func(p *partition) string { return fmt.Sprint(p.nodeIDs()) })
}

// groupTogether groups those partitions of a topic that is kept together which have the same key.
// Any other partition is a group of its own.
func groupTogether[G ~[]*partition, K comparable](partitions []*partition, keyOf func(*partition) K) (groups []G) {
	type key struct {
		topic metadata.ID
		own   K
	}
	index := map[key]int{}
	for _, p := range partitions {
		at := len(groups)
		if p.policy == settings.PlaceTogether {
			k := key{p.id.Topic, keyOf(p)}
			if _, known := index[k]; !known {
				index[k] = at
			}
			at = index[k]
		}
		if at == len(groups) {
			groups = append(groups, nil)
		}
		groups[at] = append(groups[at], p)
	}
	return groups
}

// nodes returns the unit's nodes, preferred leader first.
func (u unit) nodes() []*plannedNode { return u[0].nodes }

func (u unit) set(nodes []*plannedNode) {
	for _, p := range u {
		p.set(nodes)
	}
}

// move puts the replicas on from on another node, in the same position.
func (u unit) move(from, to *plannedNode) {
	nodes := slices.Clone(u.nodes())
	nodes[slices.Index(nodes, from)] = to
	u.set(nodes)
}

// add gives the unit replicas on another node, which may become its preferred leader.
func (u unit) add(to *plannedNode) {
	leads := u.wouldLead(to, nil)
	u.set(append(slices.Clone(u.nodes()), to))
	if leads {
		u.prefer(to)
	}
}

func (u unit) isPinned() bool {
	return slices.ContainsFunc(u, func(p *partition) bool { return p.placement.Pinned })
}

func (u unit) isOn(n *plannedNode) bool { return u[0].isOn(n) }

// neighbors counts the replicas in the rack of n, other than on n and except. A node without a rack
// counts as its own rack.
func (u unit) neighbors(n, except *plannedNode) int {
	count := 0
	for _, other := range u.nodes() {
		if other != n && other != except && n.rack != "" && other.rack == n.rack {
			count++
		}
	}
	return count
}

// countRacks returns the number of racks that nodes are in. A node without a rack counts as its
// own rack.
func countRacks(nodes []*plannedNode) (racks int) {
	for i, n := range nodes {
		if n.rack == "" || !slices.ContainsFunc(nodes[:i], func(other *plannedNode) bool { return other.rack == n.rack }) {
			racks++
		}
	}
	return racks
}

// bytes returns the size of one replica of each partition.
func (u unit) bytes() (bytes int64) {
	for _, p := range u {
		bytes += p.bytes
	}
	return bytes
}

func compareBytes(a, b unit) int { return cmp.Compare(a.bytes(), b.bytes()) }

// copiesTo returns how many copies it takes to have all replicas on a node.
func (u unit) copiesTo(n *plannedNode) (copies int) {
	for _, p := range u {
		if !p.votesOn(n) {
			copies++
		}
	}
	return copies
}

// withinLimit reports whether a node's partition limit lets it take the unit.
func (u unit) withinLimit(n *plannedNode) bool {
	return n.replicas+len(u) <= cmp.Or(n.PartitionsMax, math.MaxInt)
}

// hasMajority reports whether any of the partitions has a majority up, and so can be copied.
func (u unit) hasMajority(c Cluster) bool {
	return slices.ContainsFunc(u, func(p *partition) bool {
		up := 0
		for _, voter := range p.placement.Voters {
			if c.Nodes[voter.Node()].Up {
				up++
			}
		}
		return up > len(p.placement.Voters)/2
	})
}

// singles returns a unit for each partition.
func (u unit) singles() []unit { return slices.Collect(slices.Chunk(u, 1)) }

// splitIfSafer returns the unit, or its singles if they can get more replicas or racks than the
// unit as a whole, which matters more than the speed of a topic. The unit needs a spare node for
// each of its nodes that is leaving, plus added more. leaving may be nil.
func (l *layout) splitIfSafer(u unit, leaving func(*plannedNode) bool, added int, urgent urgency) []unit {
	kept := slices.DeleteFunc(slices.Clone(u.nodes()), func(n *plannedNode) bool { return leaving != nil && leaving(n) })
	needed := len(u.nodes()) - len(kept) + added
	if len(u) == 1 || needed == 0 {
		return []unit{u}
	}

	// reach returns how many replicas and racks a unit can gain from the nodes that take any part.
	reach := func(parts ...unit) (replicas, racks int) {
		spares := slices.DeleteFunc(slices.Clone(l.targets), func(n *plannedNode) bool {
			return u.isOn(n) || !slices.ContainsFunc(parts, func(part unit) bool { return part.withinLimit(n) && part.fits(n, urgent) })
		})
		return min(len(spares), needed), min(countRacks(slices.Concat(kept, spares))-countRacks(kept), needed)
	}

	singles := u.singles()
	wholeReplicas, wholeRacks := reach(u)
	if replicas, racks := reach(singles...); replicas > wholeReplicas || racks > wholeRacks {
		return singles
	}
	return []unit{u}
}

// spare returns the best node for the replicas that are added, or that leave from, or nil if there
// is none.
func (l *layout) spare(u unit, from *plannedNode, urgent urgency) *plannedNode {
	var best *plannedNode
	candidates := 0
	for _, n := range l.targets {
		if u.isOn(n) || !u.withinLimit(n) {
			continue
		}

		candidates++
		if !u.fits(n, urgent) {
			continue
		}

		if best == nil || cmp.Or(
			cmp.Compare(u.neighbors(n, from), u.neighbors(best, from)),
			cmp.Compare(u.copiesTo(n), u.copiesTo(best)),
			cmp.Compare(u.rankAsLeader(n, from), u.rankAsLeader(best, from)),
			cmp.Compare(n.replicas, best.replicas),
			cmp.Compare(n.bytes, best.bytes),
		) < 0 {
			best = n
		}
	}

	for _, p := range u {
		p.lacksSpace = best == nil && candidates > 0
	}
	return best
}
