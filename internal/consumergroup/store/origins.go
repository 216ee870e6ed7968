package store

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
)

// A consumer applies auto.offset.reset in a partition without a committed offset, and most clients
// then start at its end. That is meant for the records from before the group began. All records of a
// partition that was added later are the group's, so the coordinator reports offset 0 there until the
// group commits.
//
// Suppose that a group begins to read "payments" while that has two partitions. Its origin in the
// topic is then 2, and partitions 2 and above are added ones. A missing commit alone would not tell:
// partition 1 may have years of records, and no commit because none has arrived since the group began.
//
// If "payments" is created or recreated after the group has subscribed, all its partitions are added
// ones. So a missing topic has an origin too, with a zero ID, and the origin outlives its topic.

const (
	// missingOriginsMax limits a group's origins in topics that do not exist.
	missingOriginsMax = 1000
	// topicNameMax is the length of the longest name that a topic can have.
	topicNameMax = 249
)

// origin says which partitions a topic had when a consumer group began to read it.
type origin struct {
	topic      [16]byte
	partitions int32
	written    Timestamp
}

func (o origin) isMissing() bool { return o.topic == [16]byte{} }

// start returns the offset of an added partition without a commit.
func (o origin) start() Offset { return Offset{TopicID: o.topic, LeaderEpoch: -1} }

// Catalog is an immutable version of the cluster's topics. Values must be comparable.
type Catalog interface {
	// ByName returns a topic's ID and number of partitions, which is 0 if it does not exist.
	ByName(name string) (id [16]byte, partitions int32)
	IsMirror(name string) bool
	// IsPromoted reports whether the topic was a mirror.
	IsPromoted(name string) bool
}

// noTopics is the Catalog until SetCatalog.
type noTopics struct{}

func (noTopics) ByName(string) (id [16]byte, partitions int32) { return id, 0 }
func (noTopics) IsMirror(string) bool                          { return false }
func (noTopics) IsPromoted(string) bool                        { return false }

// origins is the state that the origins of all groups share.
type origins struct {
	catalog  Catalog
	writable bool // see SetCatalog
	// waiting has the groups that subscribe to a mirror, and get their origins at its promotion.
	waiting map[string]struct{}
}

// SetCatalog sets the topics for later calls. Origins are written only if writable is set, for which
// the topics must be at least as new as any that an earlier coordinator has used. A caller that sets
// it after a time without must also call AdoptGroups.
func (s *Store) SetCatalog(catalog Catalog, writable bool) {
	changed := catalog != s.origins.catalog
	s.origins.catalog = catalog
	s.origins.writable = writable

	if changed && writable && len(s.origins.waiting) > 0 {
		for _, name := range slices.Sorted(maps.Keys(s.origins.waiting)) {
			s.NoteSubscription(name)
		}
	}
}

// originIn returns a group's origin in the topic that has a name in the catalog. If the stored origin
// is that of an earlier topic, or of none, the result has no partitions. There are two exceptions: a
// group that has only committed has not subscribed to the name, and the records of a mirror are the
// history of another cluster.
func (s *Store) originIn(gr *group, topic string) (origin, bool) {
	o, stored := gr.origins[topic]
	if !stored {
		return o, false
	}

	catalog := s.origins.catalog
	switch id, _ := catalog.ByName(topic); {
	case id == o.topic:
		return o, true
	case gr.members == noMembers{}, catalog.IsMirror(topic), catalog.IsPromoted(topic):
		return origin{}, false
	default:
		return origin{topic: id, written: o.written}, true
	}
}

// beginTopic stores a group's origin in a topic of the catalog for the first time.
func (s *Store) beginTopic(gr *group, topic string, id [16]byte, partitions int32) {
	if o, awaited := s.originIn(gr, topic); awaited {
		partitions = o.partitions
	}
	s.writeOrigin(gr, topic, id, partitions)
}

// NoteSubscription gives a group an origin in each topic that its members subscribe to. A protocol
// calls it before it tells the members of an assignment. Commits alone would come too late, because
// most clients commit nothing until they have received a record.
func (s *Store) NoteSubscription(group string) {
	delete(s.origins.waiting, group)
	gr := s.groups[group]
	if !s.origins.writable || gr == nil || gr.isShare() {
		return
	}

	room := gr.roomForMissing()
	for _, topic := range slices.Sorted(maps.Keys(gr.members.Subscription())) {
		id, partitions := s.origins.catalog.ByName(topic)
		o, stored := gr.origins[topic]
		switch {
		case s.origins.catalog.IsMirror(topic):
			s.origins.waiting[group] = struct{}{}
		case stored && (o.topic == id || partitions == 0), len(topic) > topicNameMax:
		case !s.MayGrow(group, originBytes(group, topic)):
		case partitions > 0:
			s.beginTopic(gr, topic, id, partitions)
		case room > 0:
			room--
			s.writeOrigin(gr, topic, id, 0)
		}
	}
}

// roomForMissing returns how many more origins the group may have in topics that do not exist.
func (gr *group) roomForMissing() int {
	room := missingOriginsMax
	for _, topic := range gr.originTopics() {
		if gr.origins[topic].isMissing() {
			room--
		}
	}
	return room
}

// outliveTopics turns a group's origins in deleted topics into those of missing ones, or deletes them.
func (s *Store) outliveTopics(gr *group, deleted map[Topic]bool) {
	room := gr.roomForMissing()
	for _, topic := range gr.originTopics() {
		switch o := gr.origins[topic]; {
		case o.isMissing() || !deleted[Topic{topic, o.topic}]:
		case room > 0 && gr.members != noMembers{}:
			room--
			s.writeOrigin(gr, topic, [16]byte{}, 0)
		default:
			s.deleteOrigin(gr, topic)
		}
	}
}

// noteCommit gives a group an origin in the topic of a committed offset, unless it has one. The
// limits have admitted the offset, and an origin is no larger.
func (s *Store) noteCommit(gr *group, topic string, o Offset) {
	if !s.origins.writable || o.Share.Exists() || gr.origins[topic].topic == o.TopicID {
		return
	}
	if id, partitions := s.origins.catalog.ByName(topic); partitions > 0 && id == o.TopicID {
		s.beginTopic(gr, topic, id, partitions)
	}
}

// AdoptGroups writes the origins that are missing because a group began to read while none could be
// written, as below cluster version 6. No partition that exists now counts as added, so no position
// moves. It works like ListFrom: it handles about limit groups and topics, and returns the group at
// which to go on, or "" when it is done.
func (s *Store) AdoptGroups(from string, limit int) (next string) {
	for gr := range s.groupsFrom(from) {
		if limit <= 0 {
			return gr.name
		}
		limit -= 1 + len(gr.offsets)

		s.NoteSubscription(gr.name)
		for _, topic := range slices.Sorted(maps.Keys(gr.offsets)) {
			s.noteCommit(gr, topic, gr.offsets[topic][gr.partitionsOf(topic)[0].Index].Offset)
		}

		// A restored topic can have fewer partitions than a restored origin has seen.
		for _, topic := range gr.originTopics() {
			o := gr.origins[topic]
			if id, partitions := s.origins.catalog.ByName(topic); id == o.topic && partitions < o.partitions {
				s.writeOrigin(gr, topic, id, partitions)
			}
		}
	}
	return ""
}

// added returns, in any order, the added partitions in which a group has no committed offset.
func (s *Store) added(gr *group) (found []Partition) {
	for topic := range gr.origins {
		o, reads := s.originIn(gr, topic)
		_, partitions := s.origins.catalog.ByName(topic)
		for index := o.partitions; reads && index < partitions; index++ {
			if _, committed := gr.offsets[topic][index]; !committed {
				found = append(found, Partition{topic, index})
			}
		}
	}
	return found
}

// CountAdded returns the number of partitions in which a group is at offset 0 without a commit.
func (s *Store) CountAdded(group string) int {
	if gr := s.groups[group]; gr != nil {
		return len(s.added(gr))
	}
	return 0
}

// CommitStarts commits offsets in those of the partitions that are still Unstarted. The caller has
// found them empty, so a client starts at their end whatever its auto.offset.reset is. Most clients do
// not commit that position, and would skip to a later end after a restart.
func (s *Store) CommitStarts(now Time, group string, starts []Commit) {
	partitions := make([]Partition, len(starts))
	for i, c := range starts {
		partitions[i] = c.Partition
	}

	for i, row := range s.Committed(group, partitions) {
		if c := starts[i]; row.Unstarted && s.canStore(group, c) {
			// This must not replace a pending offset, so its counter is the lowest.
			s.commitOffset(s.groups[group], c.Partition, timedOffset{c.Offset, s.clock.read(now)}, math.MinInt64)
		}
	}
}

// leaveToReset raises the origin above a partition whose offset is about to be deleted. The group
// would otherwise go back to 0 there. The added partitions below it get a real commit in return.
func (s *Store) leaveToReset(gr *group, p Partition) error {
	o, ok := s.originIn(gr, p.Topic)
	if !ok || p.Index < o.partitions {
		return nil
	}

	committed := later(gr.lastCommit, Stamped(o.written))
	for index := o.partitions; index < p.Index; index++ {
		if gr.offsets[p.Topic][index].TopicID == o.topic {
			continue
		}
		if !s.fits(gr.name, StateBytesMax) {
			return ErrStateLimit
		}

		// This must not replace a pending offset, so its counter is the lowest.
		s.commitOffset(gr, Partition{p.Topic, index}, timedOffset{o.start(), committed}, math.MinInt64)
	}
	s.writeOrigin(gr, p.Topic, o.topic, p.Index+1)
	return nil
}

// dropBareOrigin deletes the origin of a topic in which the group has no offset of any kind.
func (s *Store) dropBareOrigin(gr *group, topic string) {
	o, ok := gr.origins[topic]
	if !ok || len(gr.offsets[topic]) > 0 {
		return
	}
	if id, partitions := s.origins.catalog.ByName(topic); id != o.topic || partitions <= o.partitions {
		s.deleteOrigin(gr, topic)
	}
}

func (gr *group) originTopics() []string { return slices.Sorted(maps.Keys(gr.origins)) }

func (s *Store) writeOrigin(gr *group, topic string, id [16]byte, partitions int32) {
	o := origin{topic: id, partitions: partitions, written: s.clock.wall()}
	s.putOrigin(gr, topic, o)
	s.Write(o.record(gr.name, topic))
}

// putOrigin sets an origin in memory.
func (s *Store) putOrigin(gr *group, topic string, o origin) {
	s.removeOrigin(gr, topic)
	if gr.origins == nil {
		gr.origins = map[string]origin{}
	}
	gr.origins[topic] = o
	s.countOrigin(topic, o, 1)
	s.Account(gr.name, originBytes(gr.name, topic), 0)
}

// removeOrigin removes an origin from memory and reports whether it existed.
func (s *Store) removeOrigin(gr *group, topic string) bool {
	o, ok := gr.origins[topic]
	if ok {
		delete(gr.origins, topic)
		s.countOrigin(topic, o, -1)
		s.Account(gr.name, -originBytes(gr.name, topic), 0)
	}
	return ok
}

// countOrigin leaves out a missing topic, which every sweep would otherwise take for a deleted one.
func (s *Store) countOrigin(topic string, o origin, by int) {
	if !o.isMissing() {
		s.countTopic(Topic{topic, o.topic}, by)
	}
}

// deleteOrigin removes an origin and writes its tombstone.
func (s *Store) deleteOrigin(gr *group, topic string) {
	if s.removeOrigin(gr, topic) {
		s.Write(Record{Key: originKey(gr.name, topic)})
	}
}

func (s *Store) deleteOrigins(gr *group) {
	for _, topic := range gr.originTopics() {
		s.deleteOrigin(gr, topic)
	}
}

// The record of an origin, which needs cluster version 6. Kafka's tools skip it.
const (
	originKeyVersion   = 1020
	originValueVersion = 0
)

// originBytes returns the approximate size of an origin's record.
func originBytes(group, topic string) int { return 44 + len(group) + len(topic) }

func originKey(group, topic string) []byte {
	b := kbin.AppendInt16(make([]byte, 0, 6+len(group)+len(topic)), originKeyVersion)
	return kbin.AppendString(kbin.AppendString(b, group), topic)
}

func (o origin) record(group, topic string) Record {
	b := kbin.AppendInt16(make([]byte, 0, 30), originValueVersion)
	b = kbin.AppendUuid(b, o.topic)
	b = kbin.AppendInt32(b, o.partitions)
	b = kbin.AppendInt64(b, int64(o.written))
	return Record{Key: originKey(group, topic), Value: b}
}

// decodeOrigin decodes the record of an origin. For a tombstone, o is zero.
func decodeOrigin(r Record) (group, topic string, o origin, err error) {
	key := fields.NewReader(r.Key[2:])
	group = key.String()
	topic = key.String()
	if !key.Done() {
		return "", "", o, errors.New("decode origin key: wrong length")
	}
	if r.Value == nil {
		return group, topic, o, nil
	}

	value := fields.NewReader(r.Value)
	version := value.Int16()
	o = origin{topic: value.Uuid(), partitions: value.Int32(), written: Timestamp(value.Int64())}
	if version != originValueVersion || !value.Done() || o.partitions < 0 {
		return "", "", origin{}, fmt.Errorf("decode origin of group %.100q: invalid value or unsupported version %d", group, version)
	}
	return group, topic, o, nil
}

// replayOrigin applies the record of an origin.
func (s *Store) replayOrigin(r Record) error {
	group, topic, o, err := decodeOrigin(r)
	switch gr := s.groups[group]; {
	case err != nil:
		return err
	case r.Value != nil:
		s.putOrigin(s.group(group), topic, o)
	case gr != nil:
		s.removeOrigin(gr, topic)
		s.dropUnused(gr)
	}
	return nil
}
