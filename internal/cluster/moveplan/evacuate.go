package moveplan

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Evacuate moves replicas from decommissioning and dead nodes to spare ones, pinned ones too, and
// replaces dead voters of the metadata group. A replica stays if there is no spare node. It also
// stays on a dead node if no partition of its unit has a majority, since nothing can be copied.
// Otherwise the partitions without one get the new nodes too. That is safe, because only their next
// leader can change their members: they wait like a move that has lost its majority on the way.
//
// A partition moves only if it can leave all its decommissioning nodes. The metadata rejects a move
// that names one, and with it all the other moves of the plan.
func Evacuate(c Cluster) []metadata.Move {
	l := newLayout(c)
	l.evacuate(c)

	// The order of the replicas is kept where an operator has chosen it, or nothing moves.
	l.balanceLeaders(slices.DeleteFunc(unitsOf(l.partitions), func(u unit) bool {
		return u.isPinned() || slices.ContainsFunc(u, func(p *partition) bool { return !p.hasNewNodes() })
	}))

	return append(l.moves(metadata.ForEvacuation), l.replaceVoters(c)...)
}

func (l *layout) evacuate(c Cluster) {
	// If room is short, it goes to as many partitions as possible.
	smallestFirst := unitsOf(l.partitions)
	slices.SortStableFunc(smallestFirst, compareBytes)

	decommissioning := func(n *plannedNode) bool { return !n.staying }
	dead := func(n *plannedNode) bool { return n.Dead && !n.awaited }
	for _, whole := range smallestFirst {
		for _, u := range l.splitIfSafer(whole, decommissioning, 0, required) {
			before := u.nodes()
			if !l.leave(u, required, decommissioning) {
				u.set(before)
			} else if u.hasMajority(c) {
				for _, part := range l.splitIfSafer(u, dead, 0, optional) {
					l.leave(part, optional, dead)
				}
			}
		}
	}
}

// leave moves a unit's replicas from the selected nodes to spare ones, and reports whether there
// were enough.
func (l *layout) leave(u unit, urgent urgency, selected func(*plannedNode) bool) bool {
	for _, from := range u.nodes() {
		if selected(from) {
			to := l.spare(u, from, urgent)
			if to == nil {
				return false
			}
			u.move(from, to)
		}
	}
	return true
}

// replaceVoters returns the move, if any, that gives the votes of dead nodes to observers. It also
// replaces the successor of a decommissioning voter if that is down, which the metadata cannot know
// when it chooses one.
func (l *layout) replaceVoters(c Cluster) []metadata.Move {
	quorum, _ := c.View.Placement(metadata.MetadataGroup)
	before := metadata.NodesOf(quorum.Wanted)
	voters := slices.Clone(before)
	leaving := slices.ContainsFunc(metadata.NodesOf(quorum.Voters), func(id int32) bool { return l.nodes[id] != nil && !l.nodes[id].staying })
	for i, id := range before {
		awaited := leaving && !c.Nodes[id].Up && !slices.Contains(quorum.Voters, quorum.Wanted[i])
		spare := slices.IndexFunc(l.targets, func(n *plannedNode) bool { return !slices.Contains(voters, n.id) })
		if (c.Nodes[id].Dead || awaited) && spare >= 0 {
			voters[i] = l.targets[spare].id
		}
	}
	if slices.Equal(voters, before) {
		return nil
	}
	return []metadata.Move{{PartitionID: metadata.MetadataGroup, Revision: quorum.Revision, Nodes: voters}}
}

// Reroute changes the moves that cannot end because too many of the replicas that were to stay have
// turned out to be faulty. An intact voter that was to leave stays in place of each. Partitions
// that an operator has placed are left alone.
func Reroute(c Cluster) []metadata.Move {
	l := newLayout(c)
	for _, p := range l.partitions {
		faulty := slices.DeleteFunc(slices.Clone(p.nodes), func(n *plannedNode) bool { return !slices.Contains(p.faulty, n.id) })
		leaving := slices.ContainsFunc(p.nodes, func(n *plannedNode) bool { return !n.staying }) // the metadata would reject the move
		if p.placement.Pinned || leaving || len(p.nodes)-len(faulty) > len(p.nodes)/2 {
			continue
		}
		for _, voter := range p.placement.Voters {
			n := l.nodes[voter.Node()]
			intact := slices.Contains(l.targets, n) && !slices.Contains(p.faulty, n.id) && !slices.Contains(p.placement.Lost, voter)
			if len(faulty) > 0 && intact && !p.isOn(n) {
				unit{p}.move(faulty[0], n)
				faulty = faulty[1:]
			}
		}
	}
	return l.moves(metadata.ForBalance) // any other reason is inherited
}
