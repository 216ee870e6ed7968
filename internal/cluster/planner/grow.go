package planner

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
	balanceLeaders(grown)

	return l.moves(metadata.ForGrowth)
}

func (l *layout) grow(c Cluster) {
	// Internal topics come first, because they accept writes with one copy until they get a second.
	var internal, others []*partition
	for _, p := range l.partitions {
		if t, _ := c.View.ByID(p.id.Topic); t.Internal() {
			internal = append(internal, p)
		} else {
			others = append(others, p)
		}
	}
	ordered := slices.Concat(internal, others)

	// Each pass adds one replica to a partition. If room is short, second copies then come before
	// third ones.
	for added := true; added; {
		added = false
		for _, p := range ordered {
			if len(p.nodes) >= p.placement.Goal || !p.canGrow(c) {
				continue
			}
			if to := l.spare(p, nil, required); to != nil {
				p.set(append(slices.Clone(p.nodes), to))
				added = true
			}
		}
	}
}

// canGrow reports whether a replica can be added to the partition now.
func (p *partition) canGrow(c Cluster) bool {
	// An operator's move ends first.
	if p.placement.Pinned && !p.placement.Settled() {
		return false
	}

	// The metadata rejects a move that names a decommissioning node.
	if slices.ContainsFunc(p.nodes, func(n *plannedNode) bool { return !n.staying }) {
		return false
	}

	// Nothing can be copied without a majority.
	up := 0
	for _, voter := range p.placement.Voters {
		if c.Nodes[voter.Node()].Up {
			up++
		}
	}
	return up > len(p.placement.Voters)/2
}
