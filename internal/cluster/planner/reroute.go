package planner

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Reroute changes the moves that cannot end because too many of the replicas that were to stay have
// turned out to be faulty. An intact voter that was to leave stays in place of each. Partitions that
// an operator has placed are left alone.
func Reroute(c Cluster) []metadata.Move {
	l := newLayout(c)
	for _, p := range l.partitions {
		faulty := slices.DeleteFunc(slices.Clone(p.nodes), func(n *node) bool { return !slices.Contains(p.faulty, n.id) })
		leaving := slices.ContainsFunc(p.nodes, func(n *node) bool { return !n.staying }) // the metadata would reject the move
		if p.placement.Pinned || leaving || len(p.nodes)-len(faulty) > len(p.nodes)/2 {
			continue
		}
		for _, voter := range p.placement.Voters {
			n := l.nodes[metadata.NodeOf(voter)]
			intact := slices.Contains(l.targets, n) && !slices.Contains(p.faulty, n.id) && !slices.Contains(p.placement.Lost, voter)
			if len(faulty) > 0 && intact && !p.isOn(n) {
				p.move(faulty[0], n)
				faulty = faulty[1:]
			}
		}
	}
	return l.moves()
}
