package leadership

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// The partitions of a topic that is kept together hold their elections one by one, so any failure
// can split their leaders. That includes a pause that is too short to break a connection.
//
// Each node gathers the partitions that it leads. They go to the preferred leader if that still
// leads one of the others, and else to the leader of the first one. The preferred leader gives none
// away, and the first partition goes nowhere else, so leadership cannot go in circles even if the
// nodes' leader tables differ. A preferred leader that has lost all partitions may be faulty, and
// waits for leader balancing.

// RunGathering gathers the leaders of the topics that are kept together, until ctx ends. It looks
// RebalanceDelay after any change of leaders, and at that interval while some are split.
func (b *Balancer) RunGathering(ctx context.Context) {
	postponements := 0
	for {
		if !delay.Sleep(ctx, RebalanceDelay) {
			return
		}

		changed := b.cfg.Transfers.Leaders.Changed()
		plan := b.cfg.Transfers.planGathering()
		if len(plan.transfers) > 0 && !b.cfg.Draining() && !b.postpones(&postponements) {
			b.gather(ctx, plan)
		}
		if plan.split {
			continue
		}

		postponements = 0
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// gather carries out a plan. A return to a preferred leader counts as a break of its connection. If
// that node keeps losing elections, it so waits ever longer, until it has lost the whole topic.
func (b *Balancer) gather(ctx context.Context, plan gathering) {
	due, _ := b.withoutUnfitPeers(ctx, plan.transfers)
	for node := range plan.preferred {
		if slices.ContainsFunc(due, func(t transfer) bool { return t.to == node }) {
			last := b.connection(transport.NodeID(node))
			b.connections.CompareAndSwap(transport.NodeID(node), last, last.afterBreak(last.process))
		}
	}
	b.cfg.Transfers.transferAll(ctx, due, balanceConcurrency)
}

// gathering is this node's part in gathering leaders.
type gathering struct {
	// split is true if any leaders are split, even if this node can do nothing about it now.
	split     bool
	transfers []transfer
	// preferred has the transferees that get a partition as its preferred leader.
	preferred map[int32]bool
}

func (t *Transfers) planGathering() gathering {
	plan := gathering{preferred: map[int32]bool{}}
	for _, partitions := range t.keptTogether() {
		leaders := make([]int32, len(partitions))
		for i, p := range partitions {
			leaders[i] = t.Leaders.Leadership(p).Leader
		}
		if slices.Min(leaders) == slices.Max(leaders) {
			continue
		}
		plan.split = true

		to, preferred := leaders[0], partitions[0].Replicas[0]
		if slices.Contains(leaders, preferred) {
			to = preferred
		}
		for _, p := range partitions {
			if due, ok := t.plan(raftid.Group(p.Group), to); ok {
				plan.transfers = append(plan.transfers, due)
				if to == preferred {
					plan.preferred[to] = true
				}
			}
		}
	}
	return plan
}

// keptTogether returns the partitions that should have one leader, in the order of their indexes:
// those that have the same replicas, in each local topic that is kept together.
func (t *Transfers) keptTogether() (sets [][]*metadata.Partition) {
	seen := map[metadata.ID]bool{}
	for slot := range t.LocalReplicas.Slots() {
		topic := slot.Topic()
		if seen[topic.ID] {
			continue
		}
		seen[topic.ID] = true
		if settings.TopicPlacement(topic.Settings) != settings.PlaceTogether {
			continue
		}

		byReplicas := map[string][]*metadata.Partition{}
		for i, p := range topic.Partitions {
			if slices.Contains(p.Replicas, t.Self) {
				key := fmt.Sprint(p.Replicas)
				byReplicas[key] = append(byReplicas[key], &topic.Partitions[i])
			}
		}
		sets = slices.AppendSeq(sets, maps.Values(byReplicas))
	}
	return sets
}
