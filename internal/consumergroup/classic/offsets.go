package classic

import (
	"cmp"
	"maps"
	"slices"
)

// Partition is a partition of a topic.
type Partition struct {
	Topic string
	Index int32
}

// Offset is what a group has committed for a partition.
type Offset struct {
	TopicID     [16]byte // tells the topic from an earlier one of the same name; zero: not known
	Offset      int64
	LeaderEpoch int32 // -1: not said
	Metadata    string
}

// offset is an Offset with the time of its commit.
type offset struct {
	Offset
	committed stamp
}

// Commit is one offset of an OffsetCommit.
type Commit struct {
	Partition
	Offset
}

// Committed is an offset as OffsetFetch gives it; nil: none.
type Committed struct {
	Partition
	Offset *Offset
}

// Commit handles OffsetCommit; partitions has an error, or nil, for each of the offsets. The caller has seen that the topics exist.
func (g *Groups) Commit(now Time, m Membership, offsets []Commit, answer func(partitions []error)) {
	errs := make([]error, len(offsets))
	if err := cmp.Or(g.mayCommit(now, m), checkSize(m.Group, offsets)); err != nil {
		for i := range errs {
			errs[i] = err
		}
		answer(errs)
		return
	}
	committed := g.clock.stamp(now)
	for i, c := range offsets {
		switch {
		case len(c.Metadata) > g.settings.OffsetMetadataMax:
			errs[i] = ErrMetadataTooLarge
		case !g.hasRoomFor(m.Group, c):
			errs[i] = ErrStateLimit
		default:
			o := offset{c.Offset, committed}
			g.put(g.group(m.Group), c.Partition, o)
			g.records = append(g.records, offsetRecord(m.Group, c.Partition, o))
		}
	}
	answer(errs)
}

// checkSize refuses a commit whose records would be many times its request.
func checkSize(group string, offsets []Commit) error {
	size := int64(0)
	for _, c := range offsets {
		size += offsetBytes(group, c.Partition, offset{Offset: c.Offset})
	}
	if size > commitBytesMax {
		return ErrCommitTooLarge
	}
	return nil
}

// hasRoomFor says whether an offset can be kept. One that takes the place of another, and no more than that, always can.
func (g *Groups) hasRoomFor(group string, c Commit) bool {
	if gr := g.groups[group]; gr != nil {
		if old, ok := gr.offsets[c.Topic][c.Index]; ok {
			return len(c.Metadata) <= len(old.Metadata) || g.held() <= stateBytesMax
		}
	}
	return g.held() <= crowdedBytes
}

// mayCommit says whether the group takes offsets from this member, or from nobody: a group without members does.
func (g *Groups) mayCommit(now Time, m Membership) error {
	gr := g.groups[m.Group]
	switch {
	case len(m.Group) > nameMax:
		return ErrInvalidGroupID
	case gr == nil && m.Generation >= 0:
		// Kafka says GROUP_ID_NOT_FOUND from OffsetCommit v9 on, which consumers do not expect here.
		return ErrIllegalGeneration
	case m.Generation < 0 && (gr == nil || gr.state == Empty):
		return nil
	}
	found, err := gr.member(m.Member, m.Instance)
	switch {
	case err != nil:
		return err
	case m.Generation != gr.generation:
		return ErrIllegalGeneration
	case gr.state == CompletingRebalance:
		return ErrRebalanceInProgress
	}
	g.alive(now, found)
	return nil
}

// put sets an offset.
func (g *Groups) put(gr *group, p Partition, o offset) {
	topic := gr.offsets[p.Topic]
	if topic == nil {
		if gr.offsets == nil {
			gr.offsets = map[string]map[int32]offset{}
		}
		topic = map[int32]offset{}
		gr.offsets[p.Topic] = topic
	}
	if old, ok := topic[p.Index]; ok {
		g.bytes -= offsetBytes(gr.name, p, old)
	}
	g.bytes += offsetBytes(gr.name, p, o)
	topic[p.Index] = o
}

// take removes an offset, if there is one.
func (g *Groups) take(gr *group, p Partition) bool {
	topic := gr.offsets[p.Topic]
	old, ok := topic[p.Index]
	if !ok {
		return false
	}
	g.bytes -= offsetBytes(gr.name, p, old)
	if delete(topic, p.Index); len(topic) == 0 {
		delete(gr.offsets, p.Topic)
	}
	return true
}

// drop removes an offset here and in the log.
func (g *Groups) drop(gr *group, p Partition) {
	if g.take(gr, p) {
		g.records = append(g.records, Record{Key: offsetKey(gr.name, p)})
	}
}

// Committed handles OffsetFetch for one group: one offset for each partition; nil partitions ask for all there are, in order.
// Who asks does not matter: that is so for all classic groups.
func (g *Groups) Committed(group string, partitions []Partition, answer func([]Committed)) {
	gr := g.groups[group]
	if partitions == nil && gr != nil {
		partitions = gr.partitions()
	}
	all := make([]Committed, len(partitions))
	for i, p := range partitions {
		all[i].Partition = p
		if gr == nil {
			continue
		}
		if o, ok := gr.offsets[p.Topic][p.Index]; ok {
			all[i].Offset = &o.Offset
		}
	}
	answer(all)
}

// Stored returns the offset that a group has committed for a partition, if any.
func (g *Groups) Stored(group string, p Partition) (Offset, bool) {
	gr := g.groups[group]
	if gr == nil {
		return Offset{}, false
	}
	o, ok := gr.offsets[p.Topic][p.Index]
	return o.Offset, ok
}

// partitions returns those that have an offset, in order.
func (gr *group) partitions() []Partition {
	var all []Partition
	for _, topic := range slices.Sorted(maps.Keys(gr.offsets)) {
		all = append(all, gr.partitionsOf(topic)...)
	}
	return all
}

func (gr *group) partitionsOf(topic string) []Partition {
	indexes := slices.Sorted(maps.Keys(gr.offsets[topic]))
	all := make([]Partition, len(indexes))
	for i, index := range indexes {
		all[i] = Partition{topic, index}
	}
	return all
}

// DeleteOffsets handles OffsetDelete; partitions has an error, or nil, for each of those asked for.
func (g *Groups) DeleteOffsets(_ Time, group string, partitions []Partition, answer func(partitions []error, err error)) {
	gr := g.groups[group]
	switch {
	case group == "":
		answer(nil, ErrInvalidGroupID)
		return
	case gr == nil:
		answer(nil, ErrGroupNotFound)
		return
	case gr.state != Empty && gr.protocolType != consumer:
		answer(nil, ErrNonEmptyGroup)
		return
	}
	subscribed := gr.subscription()
	errs := make([]error, len(partitions))
	for i, p := range partitions {
		if subscribed.has(p.Topic) {
			errs[i] = ErrGroupSubscribed
			continue
		}
		g.drop(gr, p)
	}
	g.dropUnused(gr)
	answer(errs, nil)
}

// Forget removes the offsets of a topic that was deleted, in all groups: those that were committed with exactly this id.
func (g *Groups) DeleteTopicOffsets(_ Time, topic string, id [16]byte) {
	for _, gr := range g.sorted() {
		for _, p := range gr.partitionsOf(topic) {
			if gr.offsets[topic][p.Index].TopicID == id {
				g.drop(gr, p)
			}
		}
		g.dropUnused(gr)
	}
}
