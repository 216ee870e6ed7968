package classic

import (
	"cmp"
	"slices"
)

// ExpiryInterval returns the time between two calls of Expire, at least 1 ms.
func (s Settings) ExpiryInterval() Millis {
	return max(min(cmp.Or(s.OffsetsInterval, s.OffsetsRetention), s.OffsetsRetention), 1)
}

// Expire removes unused offsets, and empty groups that have no offsets left. An offset is removed
// only if its timestamp (see clock.capped) is at or before cutoff and it is also OffsetsRetention
// old on the monotonic clock. The second condition protects a single node, whose cutoff steps with
// its own wall clock.
func (g *Groups) Expire(now Time, cutoff Timestamp) {
	reading := g.clock.read(now)
	expired := func(s instant) bool {
		return g.clock.capped(s, reading) <= cutoff && g.clock.age(now, s) >= g.settings.OffsetsRetention
	}
	for _, gr := range g.sorted() {
		if gr.state == Stable || gr.state == Empty && expired(gr.since) {
			g.expireOffsetsOf(gr, expired)
		}
		if gr.state == Empty && gr.pending == 0 && len(gr.offsets) == 0 {
			g.dropGroup(gr)
		}
	}
}

// expireOffsetsOf removes a group's expired offsets of topics to which no member subscribes.
func (g *Groups) expireOffsetsOf(gr *group, expired func(instant) bool) {
	var candidates []Partition
	for topic, partitions := range gr.offsets {
		for index, o := range partitions {
			if expired(o.committed) {
				candidates = append(candidates, Partition{topic, index})
			}
		}
	}
	if len(candidates) == 0 {
		return
	}
	slices.SortFunc(candidates, func(a, b Partition) int { return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index)) })
	subscribed := gr.subscription()
	for _, p := range candidates {
		if !subscribed.has(p.Topic) {
			g.deleteOffset(gr, p)
		}
	}
}

// Len returns the number of groups.
func (g *Groups) Len() int { return len(g.groups) }
