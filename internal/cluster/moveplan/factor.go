package moveplan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// ChangeFactor gives each partition of a topic factor replicas, and keeps as many of the present
// ones as it can. It replaces automatic moves. Errors wrap metadata.ErrInvalidReplication, or
// metadata.ErrConflict if an operator is moving a partition that must change.
func ChangeFactor(c Cluster, topic *metadata.Topic, factor int) ([]metadata.Move, error) {
	if staying := len(c.View.StayingBrokers()); factor < 1 || factor > staying {
		return nil, fmt.Errorf("%w: %d, must be from 1 to the number of nodes, %d", metadata.ErrInvalidReplication, factor, staying)
	}

	if moves, err := newLayout(c).changeFactor(topic, factor); err == nil {
		return moves, nil
	}

	// Nodes are chosen for one partition after another, and the placement decides between equally
	// good ones. If room is scarce, only the choices for an ordinary topic may leave enough of it.
	l := newLayout(c)
	l.planApart(topic.ID)
	return l.changeFactor(topic, factor)
}

// planApart makes the plan treat a topic that is kept together like an ordinary one.
func (l *layout) planApart(topic metadata.ID) {
	for _, p := range l.partitions {
		if p.id.Topic == topic && p.policy == settings.PlaceTogether {
			p.count(-1)
			p.policy = settings.PlaceAuto
			p.counted = true
			p.count(1)
		}
	}
}

func (l *layout) changeFactor(topic *metadata.Topic, factor int) ([]metadata.Move, error) {
	var changed []*partition
	for _, p := range l.partitions {
		if p.id.Topic != topic.ID {
			continue
		}
		p.lowersGoal = p.placement.GrowsBeyond(factor)
		if len(p.nodes) == factor {
			continue
		}
		if p.placement.Previous != nil && p.placement.Reason == metadata.ByOperator {
			return nil, fmt.Errorf("%w: partition %d of topic %q is being reassigned; wait until `oncemq cluster status` shows no move",
				metadata.ErrConflict, p.id.Partition, topic.Name)
		}
		changed = append(changed, p)
	}

	// A lower factor keeps the preferred leaders, and leaves fewer ways to spread them afterward.
	l.balanceLeaders(unitsOf(changed))

	for _, whole := range unitsOf(changed) {
		for _, u := range whole.splitIfFaulty(factor) {
			u.shrink(factor)
		}
		for _, u := range l.splitIfSafer(whole, nil, factor-len(whole.nodes()), required) {
			if err := l.extend(u, factor); err != nil {
				return nil, err
			}
		}
	}
	l.balanceLeaders(unitsOf(changed))
	return l.moves(metadata.ByOperator), nil
}

// splitIfFaulty returns the unit, or its parts that have the same faulty replicas if one of them
// would keep better nodes by itself. A replica that is faulty in one partition must not cost the
// others an intact one, or a rack.
func (u unit) splitIfFaulty(factor int) []unit {
	parts := groupTogether[unit](u, func(p *partition) string { return fmt.Sprint(slices.Sorted(slices.Values(p.faulty))) })
	shared := u.remaining(factor)
	for _, part := range parts {
		own := part.remaining(factor)
		if part.risk(shared...) > part.risk(own...) || countRacks(shared) < countRacks(own) {
			return parts
		}
	}
	return []unit{u}
}

// remaining returns the nodes that shrink would keep.
func (u unit) remaining(factor int) []*plannedNode {
	defer u.set(u.nodes())
	u.shrink(factor)
	return u.nodes()
}

// risk rates the unit's replicas on some nodes, and is 0 if all are usable. A faulty one, which
// could not replace the others, is worse than one on a node that leaves or is down.
func (u unit) risk(nodes ...*plannedNode) (risk int) {
	for _, n := range nodes {
		switch {
		case u.isFaultyOn(n):
			risk += 2
		case !n.Up || !n.staying:
			risk++
		}
	}
	return risk
}

func (u unit) isFaultyOn(n *plannedNode) bool {
	return slices.ContainsFunc(u, func(p *partition) bool { return slices.Contains(p.faulty, n.id) })
}

func (u unit) shrink(factor int) {
	for len(u.nodes()) > factor {
		surplus := u.surplus()
		u.set(slices.DeleteFunc(slices.Clone(u.nodes()), func(n *plannedNode) bool { return n == surplus }))
	}
}

func (l *layout) extend(u unit, factor int) error {
	for len(u.nodes()) < factor {
		to := l.spare(u, nil, required)
		if u[0].lacksSpace {
			return fmt.Errorf("%w: %d, but no node has the disk space for another replica of partition %d; see `oncemq node list`",
				metadata.ErrInvalidReplication, factor, u[0].id.Partition)
		}
		if to == nil {
			return fmt.Errorf("%w: %d, but too few nodes are up and below their partition limit; see `oncemq node list`",
				metadata.ErrInvalidReplication, factor)
		}
		u.add(to)
	}
	return nil
}

// surplus returns the replica to remove: the one with the highest risk, else one that is still
// being copied, else in a shared rack, else a follower, else on the fullest node.
func (u unit) surplus() *plannedNode {
	follows := func(n *plannedNode) int { return min(slices.Index(u.nodes(), n), 1) }
	return slices.MaxFunc(u.nodes(), func(a, b *plannedNode) int {
		return cmp.Or(cmp.Compare(u.risk(a), u.risk(b)), cmp.Compare(u.copiesTo(a), u.copiesTo(b)),
			cmp.Compare(u.neighbors(a, nil), u.neighbors(b, nil)), cmp.Compare(follows(a), follows(b)),
			cmp.Compare(a.replicas, b.replicas), cmp.Compare(a.id, b.id))
	})
}
