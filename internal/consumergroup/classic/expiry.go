package classic

import "cmp"

// ExpiryInterval returns the time between two calls of Expire, at least 1 ms.
func (s Settings) ExpiryInterval() Millis {
	return max(min(cmp.Or(s.OffsetsInterval, s.OffsetsRetention), s.OffsetsRetention), 1)
}

// Horizon is the wall clock time on which the cluster agrees for one call of Expire. Cutoff is the
// latest timestamp that is past offsets.retention.minutes.
type Horizon struct{ Now, Cutoff Timestamp }

// Expire removes unused offsets, and empty groups that have no offsets left. An offset is removed
// only if its timestamp (see clock.capped) is past its retention by h, and it is also that old on
// the monotonic clock. The second condition protects a single node, whose Horizon steps with its
// own wall clock.
func (g *Groups) Expire(now Time, h Horizon) {
	reading, retention := g.clock.read(now), g.settings.OffsetsRetention
	expired := func(s instant) bool {
		return g.clock.capped(s, reading) <= h.Cutoff && g.clock.age(now, s) >= retention
	}
	for _, gr := range g.sorted() {
		idle := gr.state == Stable || expired(gr.since)
		if gr.state == Stable || gr.state == Empty {
			g.expireOffsetsOf(gr, func(o offset) bool {
				switch age := g.clock.age(now, o.committed); o.Lifetime.tag {
				case retentionTag:
					own := Millis(o.Lifetime.value)
					return Millis(h.Now-g.clock.capped(o.committed, reading)) >= own && age >= own
				case timestampTag:
					stamp := Timestamp(o.Lifetime.value)
					return idle && stamp <= h.Cutoff && age+Millis(o.committed.wall-stamp) >= retention
				default:
					return idle && expired(o.committed)
				}
			})
		}
		if gr.state == Empty && gr.pending == 0 && len(gr.offsets) == 0 {
			g.dropGroup(gr)
		}
	}
}

// expireOffsetsOf removes a group's expired offsets of topics to which no member subscribes.
func (g *Groups) expireOffsetsOf(gr *group, expired func(offset) bool) {
	candidates := gr.partitionsWhere(func(_ string, o offset) bool { return expired(o) })
	if len(candidates) == 0 {
		return
	}
	subscribed := gr.subscription()
	for _, p := range candidates {
		if !subscribed.has(p.Topic) {
			g.deleteOffset(gr, p)
		}
	}
}

// Len returns the number of groups.
func (g *Groups) Len() int { return len(g.groups) }
