package moveplan

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Withdraw cancels the automatic moves that have lost their reason: evacuations of nodes that are
// back in service, and optional copies that no longer fit, whose finished part only takes space.
func Withdraw(c Cluster) []metadata.Move {
	l := newLayout(c)
	var moves []metadata.Move
	for _, u := range unitsOf(l.partitions) {
		stuck := slices.ContainsFunc(u.nodes(), u.isStuckOn)
		var canceled []metadata.Move
		for _, p := range u {
			if l.isObsolete(p, stuck) && c.View.CheckMove(p.cancellation()) == nil {
				canceled = append(canceled, p.cancellation())
			}
		}
		if len(canceled) > 0 && !l.continuesWhole(u, len(canceled)) {
			moves = append(moves, canceled...)
		}
	}
	return moves
}

// continuesWhole reports whether a unit continues its move although some of its partitions could go
// back, which would separate them from those that have arrived. They do go back if a copy is stuck
// and Redirect would find no other node for the unit.
func (l *layout) continuesWhole(u unit, returning int) bool {
	separates := returning < len(u) ||
		slices.ContainsFunc(u, func(p *partition) bool { return !slices.Equal(p.placement.Previous, u[0].placement.Previous) })

	return separates && !slices.ContainsFunc(u.nodes(), func(n *plannedNode) bool {
		return u.isStuckOn(n) && l.spare(u, n, optional) == nil
	})
}

// isObsolete reports whether a partition's move has lost its reason. stuck says whether a copy of
// its unit is held back.
func (l *layout) isObsolete(p *partition, stuck bool) bool {
	reason := p.placement.Reason
	if reason != metadata.ForEvacuation && reason != metadata.ForBalance {
		return false
	}

	// A partition goes back only to replicas that are complete and may stay.
	back := true
	for _, n := range l.leaving(p) {
		if n == nil || !n.staying || !p.votesOn(n) {
			return false
		}
		back = back && n.Steady && n.disk.Room >= 0 && !slices.Contains(p.faulty, n.id)
	}

	return reason == metadata.ForEvacuation && back || stuck
}

// isStuckOn reports whether a node that an automatic move adds holds back one of the unit's copies.
func (u unit) isStuckOn(n *plannedNode) bool {
	return slices.ContainsFunc(u, func(p *partition) bool {
		return p.placement.Reason != metadata.ByOperator && !slices.Contains(p.placement.Previous, n.id) && p.isHeldOn(n)
	})
}

// Redirect gives another node to the automatic moves whose copy no longer fits. That node needs room
// to spare, so that a copy does not go back and forth.
func Redirect(c Cluster) []metadata.Move {
	l := newLayout(c)

	// A partition that an operator has placed or is moving does not follow the rest of its topic.
	var chosen, others []*partition
	for _, p := range l.partitions {
		if p.placement.Pinned || p.placement.Previous != nil && p.placement.Reason == metadata.ByOperator {
			chosen = append(chosen, p)
		} else {
			others = append(others, p)
		}
	}

	for _, whole := range append(unitsOf(others), unit(chosen).singles()...) {
		for _, u := range l.splitIfSafer(whole, whole.isStuckOn, 0, optional) {
			for _, from := range u.nodes() {
				if !u.isStuckOn(from) {
					continue
				}
				if to := l.spare(u, from, optional); to != nil {
					u.move(from, to)
				}
			}
		}
	}

	moves := l.moves(metadata.ForBalance) // any other reason is inherited
	return slices.DeleteFunc(moves, func(m metadata.Move) bool { return c.View.CheckMove(m) != nil })
}

// leaving returns the nodes from which a partition is moving. A node that was removed is nil.
func (l *layout) leaving(p *partition) (nodes []*plannedNode) {
	for _, id := range p.placement.Previous {
		if !p.isOn(l.nodes[id]) {
			nodes = append(nodes, l.nodes[id])
		}
	}
	return nodes
}

func (p *partition) cancellation() metadata.Move {
	return metadata.Move{PartitionID: p.id, Revision: p.placement.Revision, Pinned: p.placement.Pinned}
}

// Cancellation is the plan for an operator's request to cancel moves.
type Cancellation struct {
	Moves []metadata.Move
	// Awaited are the dead nodes whose evacuation is canceled, and must not start again.
	Awaited []int32
	// Required counts the partitions that keep moving: rebuilds, and the moves that the cluster would
	// start again at once, for a decommission or to reach a replication factor.
	Required int
}

// Cancel returns the moving partitions of a topic to their previous nodes. nil means all topics.
func Cancel(c Cluster, topic *metadata.Topic) Cancellation {
	l := newLayout(c)
	var plan Cancellation
	for _, p := range l.partitions {
		copies := slices.ContainsFunc(p.nodes, func(n *plannedNode) bool { return !p.votesOn(n) })
		if topic != nil && p.id.Topic != topic.ID || p.placement.Previous == nil && !copies {
			continue
		}

		reason := p.placement.Reason
		decommissions := slices.ContainsFunc(l.leaving(p), func(n *plannedNode) bool { return n == nil || !n.staying })
		if reason == metadata.ForGrowth || reason == metadata.ForEvacuation && decommissions || c.View.CheckMove(p.cancellation()) != nil {
			plan.Required++
			continue
		}

		plan.Moves = append(plan.Moves, p.cancellation())
		for _, n := range l.leaving(p) {
			if reason == metadata.ForEvacuation && !n.Up && !slices.Contains(plan.Awaited, n.id) {
				plan.Awaited = append(plan.Awaited, n.id)
			}
		}
	}
	return plan
}
