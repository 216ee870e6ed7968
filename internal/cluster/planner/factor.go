package planner

import (
	"cmp"
	"fmt"
	"slices"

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
		for len(p.nodes) > factor {
			surplus := p.surplus()
			p.set(slices.DeleteFunc(slices.Clone(p.nodes), func(n *plannedNode) bool { return n == surplus }))
		}
		for len(p.nodes) < factor {
			to := l.spare(p, nil, required)
			if p.lacksSpace {
				return nil, fmt.Errorf("%w: %d, but no node has the disk space for another replica of partition %d; see `oncemq node list`",
					metadata.ErrInvalidReplication, factor, p.id.Partition)
			}
			if to == nil {
				return nil, fmt.Errorf("%w: %d, but too few nodes are up and below their partition limit; see `oncemq node list`",
					metadata.ErrInvalidReplication, factor)
			}
			p.set(append(slices.Clone(p.nodes), to))
		}
		changed = append(changed, p)
	}
	balanceLeaders(changed)
	return l.moves(metadata.ByOperator), nil
}

// surplus returns the replica to remove: a faulty one, which could not replace the others, else one
// on a node that leaves or is down, else one that is still being copied, else in a shared rack, else
// on the fullest node.
func (p *partition) surplus() *plannedNode {
	unusable := func(n *plannedNode) int {
		switch {
		case slices.Contains(p.faulty, n.id):
			return 2
		case !n.Up || !n.staying:
			return 1
		}
		return 0
	}
	return slices.MaxFunc(p.nodes, func(a, b *plannedNode) int {
		return cmp.Or(cmp.Compare(unusable(a), unusable(b)), cmp.Compare(p.copiesTo(a), p.copiesTo(b)),
			cmp.Compare(p.neighbors(a, nil), p.neighbors(b, nil)),
			cmp.Compare(a.replicas, b.replicas), cmp.Compare(a.id, b.id))
	})
}
