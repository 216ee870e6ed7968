package planner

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
	l := newLayout(c)
	var changed []*partition
	for _, p := range l.partitions {
		if p.id.Topic != topic.ID {
			continue
		}
		p.lowersGoal = factor < p.placement.Goal
		if len(p.nodes) == factor {
			continue
		}
		if p.placement.Previous != nil && p.placement.Reason == metadata.ByOperator {
			return nil, fmt.Errorf("%w: partition %d of topic %q is being reassigned; wait until `oncemq cluster status` shows no move",
				metadata.ErrConflict, p.id.Partition, topic.Name)
		}
		changed = append(changed, p)
	}

	for _, whole := range unitsOf(changed) {
		for _, u := range whole.splitIfFaulty(factor) {
			if err := l.resize(u, factor); err != nil {
				return nil, err
			}
		}
	}
	balanceLeaders(unitsOf(changed))
	return l.moves(metadata.ByOperator), nil
}

// splitIfFaulty returns the unit, or its singles if it cannot shrink to factor nodes on which all
// its replicas are intact. Each partition must then keep its own intact ones.
func (u unit) splitIfFaulty(factor int) []unit {
	if surplus := len(u.nodes()) - factor; surplus > 0 && u.countNodes(u.isFaultyOn) > surplus {
		return u.singles()
	}
	return []unit{u}
}

func (u unit) isFaultyOn(n *plannedNode) bool {
	return slices.ContainsFunc(u, func(p *partition) bool { return slices.Contains(p.faulty, n.id) })
}

func (l *layout) resize(u unit, factor int) error {
	for len(u.nodes()) > factor {
		surplus := u.surplus()
		u.set(slices.DeleteFunc(slices.Clone(u.nodes()), func(n *plannedNode) bool { return n == surplus }))
	}
	for len(u.nodes()) < factor {
		to := l.spare(u, nil, required)
		if u[0].lacksSpace {
			what := fmt.Sprint("partition ", u[0].id.Partition)
			if len(u) > 1 {
				what = fmt.Sprintf("%d partitions that %s keeps together", len(u), settings.PlacementSetting)
			}
			return fmt.Errorf("%w: %d, but no node has the disk space for another replica of %s; see `oncemq node list`",
				metadata.ErrInvalidReplication, factor, what)
		}
		if to == nil {
			return fmt.Errorf("%w: %d, but too few nodes are up and below their partition limit; see `oncemq node list`",
				metadata.ErrInvalidReplication, factor)
		}
		u.set(append(slices.Clone(u.nodes()), to))
	}
	return nil
}

// surplus returns the replica to remove: a faulty one, which could not replace the others, else one
// on a node that leaves or is down, else one that is still being copied, else in a shared rack, else
// on the fullest node.
func (u unit) surplus() *plannedNode {
	unusable := func(n *plannedNode) int {
		switch {
		case u.isFaultyOn(n):
			return 2
		case !n.Up || !n.staying:
			return 1
		}
		return 0
	}
	return slices.MaxFunc(u.nodes(), func(a, b *plannedNode) int {
		return cmp.Or(cmp.Compare(unusable(a), unusable(b)), cmp.Compare(u.copiesTo(a), u.copiesTo(b)),
			cmp.Compare(u.neighbors(a, nil), u.neighbors(b, nil)),
			cmp.Compare(a.replicas, b.replicas), cmp.Compare(a.id, b.id))
	})
}
