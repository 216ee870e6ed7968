package coordinator

import (
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Stats are a coordinator's metrics.
type Stats struct {
	// Groups is the number of consumer groups in each state.
	Groups map[string]int64
	// Loads counts shard loads, and Skipped the unreadable records found during them.
	Loads, Skipped int64
	// Committed holds committed offsets, up to the requested limit. Unlisted counts the rest,
	// including those of groups whose names are not valid UTF-8.
	Committed []GroupOffset
	Unlisted  int64
	// Listed holds the groups whose names are valid UTF-8, up to the requested limit.
	Listed []store.Listed
}

// GroupOffset is a consumer group's committed offset for one partition.
type GroupOffset struct {
	Group string
	store.Partition
	Offset int64
}

// Stats returns the metrics, with at most offsetsMax offsets and as many groups. It omits
// partitions that are loading or losing leadership.
func (c *Coordinator) Stats(caller Caller, offsetsMax int) Stats {
	v := Stats{
		Groups: map[string]int64{
			store.Empty: 0, classic.PreparingRebalance: 0, classic.CompletingRebalance: 0, store.Stable: 0,
			consumer.Assigning: 0, consumer.Reconciling: 0,
		},
		Loads: c.loads.Load(), Skipped: c.skipped.Load(),
	}
	for _, s := range c.allShards() {
		if s.ready() != nil {
			continue
		}
		remaining := offsetsMax - len(v.Committed)
		here, err := executeOn(s, caller, func(Stats) bool { return false }, func(g *consumer.Groups, _ store.Time, respond func(Stats)) { respond(shardStats(g, remaining)) })
		if err != nil {
			continue
		}
		for state, n := range here.Groups {
			v.Groups[state] += n
		}
		v.Committed = append(v.Committed, here.Committed...)
		v.Listed = append(v.Listed, here.Listed[:min(len(here.Listed), offsetsMax-len(v.Listed))]...)
		v.Unlisted += here.Unlisted
	}
	return v
}

// shardStats returns the metrics of one partition's groups.
func shardStats(g *consumer.Groups, offsetsMax int) Stats {
	var groups []store.Listed
	g.List(func(all []store.Listed) { groups = all })
	v := Stats{Groups: make(map[string]int64)}
	for _, one := range groups {
		v.Groups[one.State]++
		_, count := g.Count(one.Group)
		v.Unlisted += int64(count)
		if !utf8.ValidString(one.Group) {
			continue
		}
		v.Listed = append(v.Listed, one)
		if len(v.Committed) == offsetsMax {
			continue
		}
		g.Committed(one.Group, nil, func(offsets []store.Committed) {
			for _, o := range offsets[:min(count, offsetsMax-len(v.Committed))] {
				v.Committed = append(v.Committed, GroupOffset{one.Group, o.Partition, o.Offset.Offset})
				v.Unlisted--
			}
		})
	}
	return v
}
