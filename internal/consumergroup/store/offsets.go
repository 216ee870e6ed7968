package store

import (
	"cmp"
	"maps"
	"math"
	"slices"
)

// Partition is a partition of a topic.
type Partition struct {
	Topic string
	Index int32
}

func (p Partition) compare(other Partition) int {
	return cmp.Or(cmp.Compare(p.Topic, other.Topic), cmp.Compare(p.Index, other.Index))
}

// Offset is a committed offset.
type Offset struct {
	TopicID     [16]byte // distinguishes a recreated topic; zero if unknown
	Offset      int64
	LeaderEpoch int32 // -1 if not given
	Share       ShareState
	Metadata    string
	Lifetime    Lifetime
}

// timedOffset is an Offset with the time of its commit.
type timedOffset struct {
	Offset
	committed Instant
}

// Commit is one offset in an OffsetCommit request.
type Commit struct {
	Partition
	Offset
	// Obsolete means that the topic was deleted. The offset counts as stored and deleted with it.
	Obsolete bool
}

// Committed is one partition of an OffsetFetch response. Offset is nil if none is committed.
type Committed struct {
	Partition
	Offset *Offset
	// Unstable means that the partition has a pending offset. Offset then tells only its topic ID.
	Unstable bool
	// Added means that Offset is no commit, but the start of an added partition.
	Added bool
	// Unstarted means that members subscribe to the partition, and it has no offset; see CommitStarts.
	Unstarted bool
}

// Commit handles OffsetCommit. The result has one error, or nil, per offset. The caller must have
// checked that the topics exist.
func (s *Store) Commit(now Time, m Membership, offsets []Commit) []error {
	committed := s.clock.read(now)
	return s.commitEach(now, m, offsets, func(c Commit) error {
		if !s.canStore(m.Group, c) {
			return ErrStateLimit
		}
		s.commitOffset(s.group(m.Group), c.Partition, timedOffset{c.Offset, committed}, math.MaxInt64)
		return nil
	})
}

// commitEach validates a commit, and passes its valid offsets to put.
func (s *Store) commitEach(now Time, m Membership, offsets []Commit, put func(Commit) error) []error {
	errs := make([]error, len(offsets))
	err := cmp.Or(CheckCommit(m.Group, len(offsets)), s.mayCommit(now, m, offsets))
	for i, c := range offsets {
		switch {
		case err != nil:
			errs[i] = err
		case len(c.Metadata) > s.settings.OffsetMetadataMax:
			errs[i] = ErrMetadataTooLarge
		case !c.Obsolete:
			errs[i] = put(c)
		}
	}
	return errs
}

// commitOffset writes a committed offset, and then deletes the partition's pending offsets with a
// lower counter. In the other order, a crash could lose both.
func (s *Store) commitOffset(gr *group, p Partition, o timedOffset, counter int64) {
	s.noteCommit(gr, p.Topic, o.Offset)
	s.putOffset(gr, p, o)
	s.Write(offsetRecord(gr.name, p, o))
	s.deletePendingWhere(gr, p, func(pending *pendingOffset) bool { return pending.counter < counter })
}

// canStore reports whether an offset fits the state limits. Replacing an offset with one that is no
// larger always fits.
func (s *Store) canStore(group string, c Commit) bool {
	if gr := s.groups[group]; gr != nil {
		if old, ok := gr.offsets[c.Topic][c.Index]; ok {
			return len(c.Metadata) <= len(old.Metadata) || s.fits(group, StateBytesMax)
		}
	}
	return s.fits(group, softLimitBytes)
}

// mayCommit validates the committer's membership. An empty group also accepts commits from
// non-members. In a transaction every group does, since clients before KIP-447 name no member.
func (s *Store) mayCommit(now Time, m Membership, offsets []Commit) error {
	gr := s.groups[m.Group]
	switch {
	case gr.isShare():
		return gr.members.MayCommit(now, m, offsets)
	case m.Transactional && m.Generation < 0 && m.Member == "" && m.Instance == nil:
		return nil
	case m.Transactional && gr == nil && m.Generation >= 0:
		return ErrGroupNotFound
	case gr == nil && m.Generation >= 0:
		// Kafka returns GROUP_ID_NOT_FOUND from OffsetCommit v9, which consumers do not expect
		// here.
		return ErrIllegalGeneration
	case m.Generation < 0 && (gr == nil || gr.members.Status().State == Empty):
		return nil
	}
	return gr.members.MayCommit(now, m, offsets)
}

// putOffset sets an offset in memory.
func (s *Store) putOffset(gr *group, p Partition, o timedOffset) {
	topic := gr.offsets[p.Topic]
	if topic == nil {
		if gr.offsets == nil {
			gr.offsets = map[string]map[int32]timedOffset{}
		}
		topic = map[int32]timedOffset{}
		gr.offsets[p.Topic] = topic
	}

	more := offsetBytes(gr.name, p, o)
	old, replaces := topic[p.Index]
	if replaces {
		more -= offsetBytes(gr.name, p, old)
	} else {
		gr.offsetCount++
		s.countTopic(Topic{p.Topic, o.TopicID}, 1)
	}
	if replaces && old.TopicID != o.TopicID {
		s.countTopic(Topic{p.Topic, old.TopicID}, -1)
		s.countTopic(Topic{p.Topic, o.TopicID}, 1)
	}

	gr.lastCommit = later(gr.lastCommit, o.committed)
	s.accountOffset(gr.name, more, len(o.Share.Deliveries)-len(old.Share.Deliveries))
	topic[p.Index] = o
}

// removeOffset removes an offset from memory and reports whether it existed.
func (s *Store) removeOffset(gr *group, p Partition) bool {
	topic := gr.offsets[p.Topic]
	old, ok := topic[p.Index]
	if !ok {
		return false
	}
	s.accountOffset(gr.name, -offsetBytes(gr.name, p, old), -len(old.Share.Deliveries))
	gr.offsetCount--
	s.countTopic(Topic{p.Topic, old.TopicID}, -1)
	delete(topic, p.Index)
	if len(topic) == 0 {
		delete(gr.offsets, p.Topic)
	}
	return true
}

// deleteOffset removes an offset and writes its tombstone.
func (s *Store) deleteOffset(gr *group, p Partition) {
	if s.removeOffset(gr, p) {
		s.records = append(s.records, Record{Key: offsetKey(gr.name, p)})
	}
}

// MayFetch validates the sender of an OffsetFetch.
func (s *Store) MayFetch(m Membership) error {
	if gr := s.groups[m.Group]; gr != nil && m.Member != "" {
		return gr.members.MayFetch(m)
	}
	return nil
}

// Committed handles OffsetFetch for one group. It returns one entry per partition, or all
// offsets in order if partitions is nil. A share group has none.
//
// An added partition has offset 0 until the group commits there. If partitions names it, the caller
// must check that it exists, since the catalog may be older than the client's metadata. Such an entry is
// valid only if the catalog is at least as new as any that an earlier coordinator has used.
func (s *Store) Committed(group string, partitions []Partition) []Committed {
	gr := s.groups[group]
	if gr.isShare() {
		gr = nil
	}
	if partitions == nil && gr != nil {
		partitions = append(gr.partitions(), s.added(gr)...)
		slices.SortFunc(partitions, Partition.compare)
	}
	return s.committed(gr, partitions)
}

// committed is Committed for a group that may be nil.
func (s *Store) committed(gr *group, partitions []Partition) []Committed {
	var subscribed Subscription // read on demand, because that takes long in a large group
	all := make([]Committed, len(partitions))
	for i, p := range partitions {
		all[i].Partition = p
		if gr == nil {
			continue
		}

		// A commit in an earlier topic of the same name stays until the next sweep.
		o, committed := gr.offsets[p.Topic][p.Index]
		from, reads := s.originIn(gr, p.Topic)
		switch {
		case reads && p.Index >= from.partitions && (!committed || o.TopicID != from.topic):
			all[i].Offset = new(from.start())
			all[i].Added = true
		case committed:
			all[i].Offset = new(o.Offset)
		case reads && s.origins.writable:
			if subscribed == nil {
				subscribed = gr.members.Subscription()
			}
			all[i].Unstarted = subscribed.has(p.Topic) && !s.origins.catalog.IsMirror(p.Topic)
		}
	}
	return all
}

// HasOtherTopic reports whether a group has a committed or pending offset for c's partition that
// belongs to another topic of the same name.
func (s *Store) HasOtherTopic(group string, c Commit) bool {
	gr := s.groups[group]
	if gr == nil {
		return false
	}
	o, ok := gr.offsets[c.Topic][c.Index]
	return ok && o.TopicID != c.TopicID ||
		slices.ContainsFunc(gr.pending[c.Partition], func(p *pendingOffset) bool { return p.TopicID != c.TopicID })
}

// partitions returns the partitions that have a committed offset, in order.
func (gr *group) partitions() []Partition {
	all := make([]Partition, 0, gr.offsetCount)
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

// DeleteOffsets handles OffsetDelete. The result has one error, or nil, per partition.
func (s *Store) DeleteOffsets(group string, partitions []Partition) ([]error, error) {
	gr := s.groups[group]
	switch {
	case group == "":
		return nil, ErrInvalidGroupID
	case gr == nil:
		return nil, ErrGroupNotFound
	case gr.isShare():
		return nil, s.CheckNotShare(group)
	}
	if status := gr.members.Status(); status.State != Empty && status.ProtocolType != ConsumerProtocolType {
		return nil, ErrNonEmptyGroup
	}
	subscribed := gr.members.Subscription()
	errs := make([]error, len(partitions))
	for i, p := range partitions {
		if subscribed.has(p.Topic) {
			errs[i] = ErrGroupSubscribed
			continue
		}
		if err := s.leaveToReset(gr, p); err != nil {
			errs[i] = err
			continue
		}

		s.deleteOffset(gr, p)
		s.deletePendingWhere(gr, p, anyPending)
		s.dropBareOrigin(gr, p.Topic)
	}
	s.dropUnused(gr)
	return errs, nil
}

// Topic is a topic as recorded in a committed offset.
type Topic struct {
	Name string
	ID   [16]byte
}

// countTopic changes the number of committed offsets and origins that name a topic.
func (s *Store) countTopic(t Topic, by int) {
	s.topics[t] += by
	if s.topics[t] == 0 {
		delete(s.topics, t)
	}
}

// Topics returns the topics that have committed offsets, pending offsets or origins. Its time does not
// grow with the number of groups.
func (s *Store) Topics() map[Topic]bool {
	topics := make(map[Topic]bool, len(s.topics))
	for t := range s.topics {
		topics[t] = true
	}
	for _, open := range s.transactions {
		for _, t := range open {
			for p := range t.offsets {
				topics[Topic{p.Topic, p.TopicID}] = true
			}
		}
	}
	return topics
}

// DeleteTopicOffsets deletes, in all groups, the committed and pending offsets of deleted topics with
// exactly these topic IDs.
func (s *Store) DeleteTopicOffsets(deleted map[Topic]bool) {
	for _, gr := range s.sorted() {
		for _, p := range gr.partitionsWhere(func(topic string, o timedOffset) bool { return deleted[Topic{topic, o.TopicID}] }) {
			s.deleteOffset(gr, p)
		}
		for _, p := range gr.pendingPartitions() {
			s.deletePendingWhere(gr, p, func(pending *pendingOffset) bool { return deleted[Topic{p.Topic, pending.TopicID}] })
		}
		s.outliveTopics(gr, deleted)
		s.dropUnused(gr)
	}
}

// partitionsWhere returns the partitions whose committed offset matches, in order.
func (gr *group) partitionsWhere(matches func(topic string, o timedOffset) bool) []Partition {
	var found []Partition
	for topic, partitions := range gr.offsets {
		for index, o := range partitions {
			if matches(topic, o) {
				found = append(found, Partition{topic, index})
			}
		}
	}
	slices.SortFunc(found, Partition.compare)
	return found
}
