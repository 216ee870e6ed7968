package store

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// ExpiryInterval returns the time between two calls of Expire, at least 1 ms.
func (s Settings) ExpiryInterval() Millis {
	return max(cmp.Or(s.OffsetsInterval, s.OffsetsRetention), 1)
}

// Horizon is the wall clock time on which the cluster agrees for one call of Expire. Cutoff is the
// latest timestamp that is past offsets.retention.minutes.
type Horizon struct {
	Now, Cutoff Timestamp
	// Unlimited means that no offset expires, not even by its Lifetime. Some clients send a retention
	// time that their users have never chosen.
	Unlimited bool
	// Keeps, if not nil, reports whether a topic's offsets stay whatever their age.
	Keeps func(topic string) bool
}

// Expire removes unused offsets, and empty groups that have no offsets left. An offset is removed
// only if its timestamp (see clock.capped) is past its retention by h, and it is also that old on
// the monotonic clock. The second condition protects a single node, whose Horizon steps with its
// own wall clock. Pending offsets do not expire, and keep their group and their partition's offset.
func (s *Store) Expire(now Time, h Horizon) {
	if h.Unlimited {
		s.dropVacantGroups()
		return
	}

	reading, retention := s.clock.read(now), s.settings.OffsetsRetention
	expired := s.Expired(now, h)
	for _, gr := range s.sorted() {
		status := gr.members.Status()
		idle := status.State == Stable || expired(status.Since)
		if status.State == Stable || status.State == Empty {
			s.expireOffsetsOf(gr, func(topic string, o timedOffset) bool {
				if h.Keeps != nil && h.Keeps(topic) {
					return false
				}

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
			if idle {
				s.expireOriginsOf(gr, h)
			}
		}
		if gr.isVacant() {
			gr.members.Drop()
			s.dropUnused(gr)
		}
	}
}

// isVacant reports whether a group has neither members nor anything that they would miss.
func (gr *group) isVacant() bool {
	if gr.hasOffsets() {
		return false
	}
	status := gr.members.Status()
	return status.State == Empty && !status.Awaited && !status.Retained
}

func (s *Store) dropVacantGroups() {
	for gr := range s.groupsFrom("") {
		if gr.isVacant() {
			gr.members.Drop()
			s.dropUnused(gr)
		}
	}
}

// expireOriginsOf removes an idle group's origins in the topics that it has ceased to read.
func (s *Store) expireOriginsOf(gr *group, h Horizon) {
	unread := slices.DeleteFunc(gr.originTopics(), func(topic string) bool {
		return len(gr.offsets[topic]) > 0 || len(gr.pending) > 0 || h.Keeps != nil && h.Keeps(topic)
	})
	if len(unread) == 0 {
		return
	}

	subscribed := gr.members.Subscription()
	for _, topic := range unread {
		if !subscribed.has(topic) {
			s.deleteOrigin(gr, topic)
		}
	}
}

// Expired returns the test by which Expire finds an Instant past offsets.retention.minutes.
func (s *Store) Expired(now Time, h Horizon) func(Instant) bool {
	reading := s.clock.read(now)
	return func(t Instant) bool {
		return s.clock.capped(t, reading) <= h.Cutoff && s.clock.age(now, t) >= s.settings.OffsetsRetention
	}
}

// expireOffsetsOf removes a group's expired offsets of topics to which no member subscribes.
func (s *Store) expireOffsetsOf(gr *group, expired func(topic string, o timedOffset) bool) {
	candidates := gr.partitionsWhere(expired)
	if len(candidates) == 0 {
		return
	}
	subscribed := gr.members.Subscription()
	for _, p := range candidates {
		if subscribed.has(p.Topic) || len(gr.pending[p]) > 0 {
			continue
		}

		// The group must not go back to 0 in a partition that it has read. The added partitions below
		// this one are older than the expired commit, so their start expires too.
		if o, ok := s.originIn(gr, p.Topic); ok && p.Index >= o.partitions && gr.offsets[p.Topic][p.Index].TopicID == o.topic {
			s.writeOrigin(gr, p.Topic, o.topic, p.Index+1)
		}
		s.deleteOffset(gr, p)
	}
}

// Lifetime is what a client asked for the expiry of an offset. The zero value means that
// Settings.OffsetsRetention applies from the time of the commit.
type Lifetime struct {
	tag   uint32 // 0, retentionTag or timestampTag
	value int64  // in milliseconds
}

// The tagged fields of OffsetCommitValue that store a Lifetime. Kafka writes value version 1
// instead, which has no topic ID, so the offset would count as one of a deleted topic.
// The numbers are far from Kafka's own.
const (
	retentionTag = 10_000
	timestampTag = 10_001
)

// lifetimeMax limits Lifetime.value to 146 million years, so that no sum of times overflows.
const lifetimeMax = 1 << 62

// RetainFor returns the Lifetime for the retention time of OffsetCommit v2-4. It replaces
// Settings.OffsetsRetention unless that is unlimited, and counts from the commit, even if the group
// had members since. -1 means none, and other negative times mean 0.
func RetainFor(retention Millis) Lifetime {
	if retention == -1 {
		return Lifetime{}
	}
	return newLifetime(retentionTag, int64(retention))
}

// CommittedAt returns the Lifetime for the commit timestamp of OffsetCommit v1, which replaces the
// time of the commit. -1 means none.
func CommittedAt(t Timestamp) Lifetime {
	if t == -1 {
		return Lifetime{}
	}
	return newLifetime(timestampTag, int64(t))
}

func newLifetime(tag uint32, value int64) Lifetime {
	return Lifetime{tag, min(max(value, 0), lifetimeMax)}
}

// store adds l to a record's value.
func (l Lifetime) store(v *kmsg.OffsetCommitValue) {
	if l.tag != 0 {
		v.UnknownTags.Set(l.tag, binary.BigEndian.AppendUint64(nil, uint64(l.value)))
	}
}

// lifetimeOf returns the Lifetime that a record's value stores.
func lifetimeOf(v *kmsg.OffsetCommitValue) (l Lifetime) {
	if v.UnknownTags.Len() == 0 {
		return l
	}
	v.UnknownTags.Each(func(tag uint32, b []byte) {
		if (tag == retentionTag || tag == timestampTag) && len(b) == 8 {
			l = newLifetime(tag, int64(binary.BigEndian.Uint64(b)))
		}
	})
	return l
}
