package store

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
func (s *Store) Expire(now Time, h Horizon) {
	reading, retention := s.clock.read(now), s.settings.OffsetsRetention
	expired := func(t Instant) bool {
		return s.clock.capped(t, reading) <= h.Cutoff && s.clock.age(now, t) >= retention
	}
	for _, gr := range s.sorted() {
		status := gr.members.Status()
		idle := status.State == Stable || expired(status.Since)
		if status.State == Stable || status.State == Empty {
			s.expireOffsetsOf(gr, func(o offset) bool {
				switch age := s.clock.age(now, o.committed); o.Lifetime.tag {
				case retentionTag:
					own := Millis(o.Lifetime.value)
					return Millis(h.Now-s.clock.capped(o.committed, reading)) >= own && age >= own
				case timestampTag:
					stamp := Timestamp(o.Lifetime.value)
					return idle && stamp <= h.Cutoff && age+Millis(o.committed.wall-stamp) >= retention
				default:
					return idle && expired(o.committed)
				}
			})
		}
		if status.State == Empty && !status.Awaited && len(gr.offsets) == 0 {
			gr.members.Drop()
			s.dropUnused(gr)
		}
	}
}

// expireOffsetsOf removes a group's expired offsets of topics to which no member subscribes.
func (s *Store) expireOffsetsOf(gr *group, expired func(offset) bool) {
	candidates := gr.partitionsWhere(func(_ string, o offset) bool { return expired(o) })
	if len(candidates) == 0 {
		return
	}
	subscribed := gr.members.Subscription()
	for _, p := range candidates {
		if !subscribed.has(p.Topic) {
			s.deleteOffset(gr, p)
		}
	}
}
