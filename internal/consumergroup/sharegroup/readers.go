package sharegroup

import (
	"maps"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file tells where a group would start in each partition of its topics if a member fetched now.
// Its backlog is then known without members.

// readTopic is a topic in which a group has a position, or an origin and a backlog. That is in a new
// partition, or in any if the group does not start at the end.
type readTopic struct {
	Topic
	group    *group
	firstNew int32
}

// read returns a readTopic, or false if the named topic is none.
func (gr *group) read(topics Topics, name string) (readTopic, bool) {
	t := readTopic{Topic: lookUp(topics, name), group: gr}
	t.firstNew = gr.firstNew(t.Topic)

	_, hasOrigin := gr.origins[name]
	return t, t.Partitions > 0 && (gr.hasPosition(t.Topic) || t.firstNew < t.Partitions || hasOrigin && gr.settings().ReadsBacklog)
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
	case t.group.settings().ReadsBacklog:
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

// Names returns the names of the groups, in no order.
func (g *Groups) Names() []string { return slices.Collect(maps.Keys(g.groups)) }

// Lister lists where groups start, in steps. It takes them in the order of their names, as far as they
// fit in share.ListingBytesMax.
type Lister struct {
	Listing share.Listing

	owner   *Groups
	wanted  func(topic [16]byte, index int32) bool
	names   []string // of the groups that remain
	indexes map[Topic][]int32
	room    int
}

// NewLister returns a Lister for the named groups, and the partitions for which wanted is true. It sorts
// names and reads no state, so it may run on any goroutine.
func (g *Groups) NewLister(names []string, wanted func(topic [16]byte, index int32) bool) *Lister {
	slices.Sort(names)
	return &Lister{owner: g, wanted: wanted, names: names, indexes: map[Topic][]int32{}, room: share.ListingBytesMax}
}

// Done reports whether the listing is complete.
func (l *Lister) Done() bool { return len(l.names) == 0 }

// Step lists about a number of groups and topics. The first group that does not fit ends the listing.
// The later ones are not visited, and each counts as one unlisted pair.
func (l *Lister) Step(topics Topics, items int) {
	for ; items > 0 && !l.Done(); items-- {
		gr := l.owner.groups[l.names[0]]
		l.names = l.names[1:]
		if gr == nil {
			continue
		}

		for _, t := range gr.readTopics(topics) {
			l.add(t)
			items--
		}
		if l.Listing.Unlisted > 0 {
			l.Listing.Unlisted += int64(len(l.names))
			l.names = nil
		}
	}
}

func (l *Lister) add(t readTopic) {
	all, known := l.indexes[t.Topic]
	if !known {
		all = t.partitionsWhere(l.wanted)
		l.indexes[t.Topic] = all
	}

	header := share.ReaderBytes + len(t.group.name)
	fit := min(len(all), max(l.room-header, 0)/share.ReadPartitionBytes)
	l.Listing.Unlisted += int64(len(all) - fit)
	if fit > 0 {
		l.Listing.Readers = append(l.Listing.Readers, t.reader(all[:fit]))
		l.room -= header + fit*share.ReadPartitionBytes
	}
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
