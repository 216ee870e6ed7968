package sharegroup

import (
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// share.auto.offset.reset is for the records that existed when a group began to read a topic. All
// records of a later partition are the group's, so it starts there at 0. That includes the partitions
// of a topic that is created or recreated later.
//
// An origin says what existed. Suppose that a member subscribes to "payments", which is topic A with
// two partitions. The origin is then A and 2. Partition 2 of A is new, and so is every partition of a
// topic B that replaces A. If there was no topic, the origin has a zero ID, and any topic is new.
//
// A mirror is never new, because its records are the history of another cluster. The origin moves to
// the mirror with all its partitions, so that this still holds after the promotion.
//
// That changes once the copier has set a position in the mirror. The group then reads the source, and
// the copier cannot tell which of its partitions are new there. So all of them count as new, and one
// without a position starts at 0.
//
// Every position tells its topic's origin. The origin has a record of its own for the time without
// positions: from the subscription to the first join, and after the topic's deletion.

const (
	// originBytesMax limits the origins that subscriptions add to a group, to some thousands.
	originBytesMax = 1 << 20
	// topicNameMax is the length of the longest name that a topic can have.
	topicNameMax = 249
)

// origin is what existed under a topic's name when a group began to read it.
type origin struct {
	topic      [16]byte
	partitions int32
	written    store.Instant
}

// originOf returns a topic's origin, or false if the group has not begun to read it.
func (gr *group) originOf(topic string) (origin, bool) {
	if o, stored := gr.origins[topic]; stored || !gr.exists() {
		return o, stored
	}

	p := gr.owner.store.AnyPosition(gr.name, topic)
	return origin{topic: p.TopicID, partitions: p.Share.Partitions}, p.Share.Exists()
}

// firstNew returns the index from which the partitions of a topic are newer than the group's origin.
func (gr *group) firstNew(t Topic) int32 {
	switch o, known := gr.originOf(t.Name); {
	case t.mirror && gr.hasPosition(t):
		return 0
	case t.mirror:
		return t.Partitions
	case known && o.topic == t.ID:
		return o.partitions
	case known:
		return 0
	default:
		return t.Partitions
	}
}

// hasPosition reports whether the group has a position in some partition of a topic.
func (gr *group) hasPosition(t Topic) bool {
	return gr.exists() && gr.owner.store.AnyPosition(gr.name, t.Name).TopicID == t.ID
}

// topicNames returns the names of the topics that have an origin, in order.
func (gr *group) topicNames() []string {
	names := slices.Concat(gr.originNames(), gr.owner.store.PositionTopics(gr.name))
	slices.Sort(names)
	return slices.Compact(names)
}

// missingOrigins returns those of the subscribed topics that need an origin and have room for it, and
// whether others have none.
func (gr *group) missingOrigins(subscribed []string) (topics []string, full bool) {
	more := 0
	for _, topic := range subscribed {
		if _, known := gr.originOf(topic); known || len(topic) > topicNameMax {
			continue
		}

		more += gr.originRecordBytes(topic) + nameBytes
		if gr.originBytes+more > originBytesMax || !gr.owner.store.MayGrow(gr.name, more) {
			return topics, true
		}
		topics = append(topics, topic)
	}
	return topics, false
}

// putOrigin writes an origin.
func (gr *group) putOrigin(now store.Time, t Topic) {
	s := gr.owner.store
	o := origin{topic: t.ID, partitions: t.Partitions, written: s.Instant(now)}
	gr.create()
	gr.setOrigin(t.Name, o)
	s.Write(o.record(gr.name, t.Name))
}

// setOrigin sets an origin in memory.
func (gr *group) setOrigin(topic string, o origin) {
	if _, stored := gr.origins[topic]; !stored {
		gr.countOrigin(topic, 1)
	}
	gr.origins[topic] = o
}

// deleteOrigin deletes the record of an origin, and reports whether there was one.
func (gr *group) deleteOrigin(topic string) bool {
	_, stored := gr.origins[topic]
	if stored {
		delete(gr.origins, topic)
		gr.countOrigin(topic, -1)
		gr.owner.store.Write(store.Record{Key: originKey(gr.name, topic)})
	}
	return stored
}

func (gr *group) countOrigin(topic string, sign int) {
	record := gr.originRecordBytes(topic)
	gr.owner.store.Account(gr.name, sign*record, sign*nameBytes)
	gr.originBytes += sign * (record + nameBytes)
}

func (gr *group) originRecordBytes(topic string) int {
	return recordBytes(origin{}.record(gr.name, topic))
}

// follow moves the origin of a topic that was deleted or created to what has its name now. It then
// deletes the positions in the earlier topic, so that those under one name belong to one topic.
func (gr *group) follow(now store.Time, t Topic) {
	switch o, known := gr.originOf(t.Name); {
	case !known: // so there is no position either, and perhaps no group
		return
	case t.mirror:
		if old := gr.firstNew(t); o.topic != t.ID || o.partitions != old {
			gr.putOrigin(now, Topic{Name: t.Name, ID: t.ID, Partitions: old})
		}
	case o.topic != t.ID:
		gr.putOrigin(now, Topic{Name: t.Name, ID: t.ID})
	}

	if p := gr.owner.store.AnyPosition(gr.name, t.Name); p.Share.Exists() && p.TopicID != t.ID {
		gr.owner.store.DeletePositions(gr.name, t.Name, t.ID)
	}
}

// FollowTopics must precede store.Store.DeleteTopicOffsets, so that the origins outlive the positions.
// It does nothing before SetTopics.
func (g *Groups) FollowTopics(now store.Time) {
	if g.topics == nil {
		return
	}

	for _, gr := range g.sorted() {
		for _, name := range gr.topicNames() {
			gr.follow(now, lookUp(g.topics, name))
		}
	}
}

// ExpireOrigins deletes the origins of the topics that have been missing for offsets.retention.minutes,
// unless a member subscribes to them. A group whose topics are all deleted can then expire.
func (g *Groups) ExpireOrigins(now store.Time, h store.Horizon) {
	if g.topics == nil {
		return
	}

	expired := g.store.Expired(now, h)
	for _, gr := range g.sorted() {
		for _, name := range gr.originNames() {
			o := gr.origins[name]
			missing := o.topic == [16]byte{} && lookUp(g.topics, name).Partitions == 0
			if missing && gr.subscribers[name] == 0 && expired(o.written) {
				gr.deleteOrigin(name)
			}
		}
	}
}

func (gr *group) originNames() []string { return slices.Sorted(maps.Keys(gr.origins)) }
