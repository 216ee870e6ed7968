package sharegroup

import (
	"math"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file tells where a group would start in each partition of its topics if a member fetched now.
// Its backlog is then known without members.

// readTopic is a topic in which a group has a position, or a partition that is newer than its origin.
type readTopic struct {
	Topic
	group    *group
	firstNew int32
}

// read returns a readTopic, or false if the named topic is none.
func (gr *group) read(topics Topics, name string) (readTopic, bool) {
	t := readTopic{Topic: lookUp(topics, name), group: gr}
	t.firstNew = gr.firstNew(t.Topic)

	hasPosition := gr.owner.store.AnyPosition(gr.name, name).TopicID == t.ID
	return t, t.Partitions > 0 && (hasPosition || t.firstNew < t.Partitions)
}

// readTopics returns all of a group's readTopics, ordered by name.
func (gr *group) readTopics(topics Topics) (all []readTopic) {
	for _, name := range gr.topicNames() {
		if t, reads := gr.read(topics, name); reads {
			all = append(all, t)
		}
	}
	return all
}

// start returns the position in a partition. If there is none, the result has no state ID. Its offset
// is then 0 in a new partition, and otherwise NoOffset. It is nil if the group would start at the end.
func (t readTopic) start(index int32) *store.Offset {
	g := t.group.owner
	stored := g.store.Position(t.group.name, store.Partition{Topic: t.Name, Index: index})

	switch {
	case stored.TopicID == t.ID:
		return &stored
	case index >= t.firstNew:
		return &store.Offset{TopicID: t.ID}
	case g.settings(t.group.name).ReadsBacklog:
		return &store.Offset{TopicID: t.ID, Offset: NoOffset}
	}
	return nil
}

// Starts handles DescribeShareGroupOffsets for one group. It returns one entry per partition, or all
// that have an Offset if partitions is nil. Besides the positions, these are the offsets without a
// state ID of the partitions in which the first join would find a backlog: 0, or NoOffset if
// share.auto.offset.reset decides.
func (g *Groups) Starts(name string, partitions []store.Partition, topics Topics) []store.Committed {
	starts := make([]store.Committed, len(partitions))
	gr := g.groups[name]
	for i, p := range partitions {
		starts[i].Partition = p
		if gr == nil {
			continue
		}
		if t, reads := gr.read(topics, p.Topic); reads && p.Index >= 0 && p.Index < t.Partitions {
			starts[i].Offset = t.start(p.Index)
		}
	}
	if gr == nil || partitions != nil {
		return starts
	}

	for _, t := range gr.readTopics(topics) {
		for index := range t.Partitions {
			if o := t.start(index); o != nil {
				starts = append(starts, store.Committed{Partition: store.Partition{Topic: t.Name, Index: index}, Offset: o})
			}
		}
	}
	return starts
}

// StartsMax returns an upper bound on the length of Starts for all partitions.
func (g *Groups) StartsMax(name string, topics Topics) (n int) {
	if gr := g.groups[name]; gr != nil {
		for _, t := range gr.readTopics(topics) {
			n += int(t.Partitions)
		}
	}
	return n
}

// List returns where the groups start in the partitions for which wanted is true. It lists them in the
// order of their names, as far as they fit in share.ListingBytesMax.
func (g *Groups) List(topics Topics, wanted func(topic [16]byte, index int32) bool) (l share.Listing) {
	indexes := map[Topic][]int32{}
	room := share.ListingBytesMax

	for _, gr := range g.sorted() {
		for _, t := range gr.readTopics(topics) {
			if _, known := indexes[t.Topic]; !known {
				indexes[t.Topic] = t.partitionsWhere(wanted)
			}

			all := indexes[t.Topic]
			fit := min(len(all), max(room-share.ReaderBytes-len(gr.name), 0)/share.ReadPartitionBytes)
			l.Unlisted += int64(len(all) - fit)
			if fit > 0 {
				l.Readers = append(l.Readers, t.reader(all[:fit]))
				room -= share.ReaderBytes + len(gr.name) + fit*share.ReadPartitionBytes
			}
		}
	}
	return l
}

func (t Topic) partitionsWhere(wanted func(topic [16]byte, index int32) bool) (indexes []int32) {
	for index := range t.Partitions {
		if wanted(t.ID, index) {
			indexes = append(indexes, index)
		}
	}
	return indexes
}

func (t readTopic) reader(indexes []int32) share.Reader {
	r := share.Reader{Group: t.group.name, Topic: t.ID, Partitions: make([]share.ReadPartition, len(indexes))}
	for i, index := range indexes {
		p := share.Position{Start: math.MaxInt64}
		if o := t.start(index); o != nil {
			p = share.Position{ID: o.Share.ID, Start: batch.Offset(max(o.Offset, 0))}
		}
		r.Partitions[i] = share.ReadPartition{Index: index, Position: p}
	}
	return r
}
