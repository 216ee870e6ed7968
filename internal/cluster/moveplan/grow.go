package moveplan

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// MayGrow reports whether the cluster has enough nodes to bring a partition closer to its
// metadata.Placement.Goal. It is much cheaper than Grow.
func MayGrow(view *metadata.View) bool {
	nodes := len(view.StayingBrokers())
	lacksReplica := func(p metadata.Partition) bool { return p.ReplicationFactor() < min(p.GrowsTo(), nodes) }

	return slices.ContainsFunc(view.All(), func(t *metadata.Topic) bool {
		return slices.ContainsFunc(t.Partitions, lacksReplica)
	})
}

// Grow adds replicas to the partitions that are below their metadata.Placement.Goal, as far as there
// are spare nodes. It removes none.
func Grow(c Cluster) []metadata.Move {
	l := newLayout(c)
	l.grow(c)

	var grown []*partition
	for _, p := range l.partitions {
		if len(p.nodes) > len(p.placement.Wanted) && !p.placement.Pinned {
			grown = append(grown, p)
		}
	}
	l.balanceLeaders(unitsOf(grown))

	return l.moves(metadata.ForGrowth)
}

func (l *layout) grow(c Cluster) {
	// Internal topics come first, because they accept writes with one copy until they get a second.
	var internal, others []*partition
	for _, p := range belowGoal(l.partitions) {
		if t, _ := c.View.ByID(p.id.Topic); t.Internal() {
			internal = append(internal, p)
		} else {
			others = append(others, p)
		}
	}
	ordered := slices.DeleteFunc(unitsOf(slices.Concat(internal, others)), func(u unit) bool { return !u.canGrow(c) })

	// Each pass adds one replica to a partition. If room is short, second copies then come before
	// third ones.
	for len(ordered) > 0 {
		var unfinished []unit
		for _, whole := range ordered {
			for _, u := range l.splitIfSafer(whole, nil, 1, required) {
				to := l.spare(u, nil, required)
				if to == nil {
					continue
				}
				u.add(to)
				unfinished = append(unfinished, unitsOf(belowGoal(u))...)
			}
		}
		ordered = unfinished
	}
}

// belowGoal returns the partitions that lack replicas.
func belowGoal(partitions []*partition) []*partition {
	return slices.DeleteFunc(slices.Clone(partitions), func(p *partition) bool { return len(p.nodes) >= p.placement.Goal })
}

// canGrow reports whether replicas can be added to the unit now.
func (u unit) canGrow(c Cluster) bool {
	// An operator's move ends first.
	if slices.ContainsFunc(u, func(p *partition) bool { return p.placement.Pinned && !p.placement.Settled() }) {
		return false
	}

	// The metadata rejects a move that names a decommissioning node.
	if slices.ContainsFunc(u.nodes(), func(n *plannedNode) bool { return !n.staying }) {
		return false
	}

	return u.hasMajority(c)
}
