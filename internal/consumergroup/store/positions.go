package store

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The offsets of a share group are called positions. They have the records, the limits and the
// lifecycle of committed offsets, but only package sharegroup writes them, and the requests of
// consumer groups do not see them.

// ShareState makes an Offset a position. It is zero for a committed offset.
type ShareState struct {
	ID [16]byte // a share.StateID
	// Partitions is the number of the topic's partitions that are older than the group's start in it.
	Partitions int32
	// Parked means that the partition may have dropped its state, so no report may lower the offset.
	Parked bool
	// Deliveries is that of share.Position.
	Deliveries share.Deliveries
}

// shareTag is the tagged field of OffsetCommitValue that stores a ShareState in shareBytes. It needs
// cluster version 4.
const shareTag, shareBytes = 10_002, 20

// parkedTag is an empty tagged field that stands for ShareState.Parked. It needs cluster version 5.
const parkedTag = 10_003

// deliveriesTag is the tagged field that stores ShareState.Deliveries. It needs cluster version 6.
const deliveriesTag = 10_004

// Exists reports whether the offset is a position.
func (s ShareState) Exists() bool { return s.ID != [16]byte{} }

// store adds s to a record's value.
func (s ShareState) store(v *kmsg.OffsetCommitValue) {
	if s.Exists() {
		b := append(make([]byte, 0, shareBytes), s.ID[:]...)
		v.UnknownTags.Set(shareTag, binary.BigEndian.AppendUint32(b, uint32(s.Partitions)))
	}
	if s.Exists() && s.Parked {
		v.UnknownTags.Set(parkedTag, nil)
	}
	if s.Exists() && s.Deliveries != "" {
		v.UnknownTags.Set(deliveriesTag, []byte(s.Deliveries))
	}
}

// dropDeliveries removes ShareState.Deliveries from a record's value, but not from its copies.
func dropDeliveries(v *kmsg.OffsetCommitValue) {
	var kept kmsg.Tags
	v.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag != deliveriesTag {
			kept.Set(tag, b)
		}
	})
	v.UnknownTags = kept
}

// shareStateOf returns the ShareState that a record's value stores.
func shareStateOf(v *kmsg.OffsetCommitValue) (s ShareState) {
	if v.UnknownTags.Len() == 0 {
		return s
	}
	v.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == shareTag && len(b) == shareBytes {
			s.ID = [16]byte(b)
			s.Partitions = int32(binary.BigEndian.Uint32(b[16:]))
		}
		if tag == deliveriesTag {
			s.Deliveries = share.Deliveries(b)
		}
		s.Parked = s.Parked || tag == parkedTag
	})
	return s
}

// isShare reports whether gr, which may be nil, is a share group.
func (gr *group) isShare() bool { return gr != nil && gr.members.Status().Type == TypeShare }

// CheckNotShare returns an error that wraps ErrGroupNotFound if a name is a share group's.
func (s *Store) CheckNotShare(group string) error {
	if s.groups[group].isShare() {
		return fmt.Errorf("%w: %.100q is a share group", ErrGroupNotFound, group)
	}
	return nil
}

// Position returns a share group's position in a partition, or the zero Offset.
func (s *Store) Position(group string, p Partition) Offset {
	return s.groups[group].offsets[p.Topic][p.Index].Offset
}

// AnyPosition returns one of a share group's positions in a topic, or the zero Offset.
func (s *Store) AnyPosition(group, topic string) Offset {
	for _, o := range s.groups[group].offsets[topic] {
		return o.Offset
	}
	return Offset{}
}

// PositionTopics returns the names of the topics in which a share group has positions, in order.
func (s *Store) PositionTopics(group string) []string {
	return slices.Sorted(maps.Keys(s.groups[group].offsets))
}

// CanStorePosition reports whether the state limits allow PutPosition. The group need not exist yet.
func (s *Store) CanStorePosition(group string, p Partition) bool {
	return s.canStore(group, Commit{Partition: p})
}

// CheckDeliveries returns an error unless the limits allow the deliveries of a position. Replacing
// deliveries with no larger ones always fits.
func (s *Store) CheckDeliveries(group string, c Commit) error {
	const headerBytes = 256 // of the batch, the record and its tagged fields
	more := len(c.Share.Deliveries)
	if gr := s.groups[group]; gr != nil {
		more -= len(gr.offsets[c.Topic][c.Index].Share.Deliveries)
	}

	switch {
	case c.RecordBytes(group)+headerBytes > s.BatchLimit():
		return ErrMetadataTooLarge
	case more > 0 && s.usage.deliveries+more > s.deliveriesBytesMax():
		return fmt.Errorf("%w: the coordinator holds at most %d MiB of deliveries", ErrMetadataTooLarge, s.deliveriesBytesMax()>>20)
	}
	return nil
}

// PutPosition writes a share group's position.
func (s *Store) PutPosition(now Time, group string, p Partition, o Offset) {
	o.LeaderEpoch = -1
	s.commitOffset(s.groups[group], p, timedOffset{o, s.clock.read(now)}, math.MaxInt64)
}

// DeletePosition deletes a share group's position. It writes the tombstone even if there is none, so
// that a deposed coordinator, which may not know of the position, cannot report success.
func (s *Store) DeletePosition(group string, p Partition) {
	s.removeOffset(s.groups[group], p)
	s.Write(Record{Key: offsetKey(group, p)})
}

// DeletePositions deletes a share group's positions in the topics of a name, except in the one with
// the ID keep. It reports whether there were any.
func (s *Store) DeletePositions(group, topic string, keep [16]byte) (deleted bool) {
	gr := s.groups[group]
	for _, p := range gr.partitionsOf(topic) {
		if gr.offsets[topic][p.Index].TopicID != keep {
			s.deleteOffset(gr, p)
			deleted = true
		}
	}
	return deleted
}

// GroupsWithPositions returns the names of the groups that have positions, in order.
func (s *Store) GroupsWithPositions() (names []string) {
	for _, gr := range s.sorted() {
		if len(gr.partitionsWhere(func(_ string, o timedOffset) bool { return o.Share.Exists() })) > 0 {
			names = append(names, gr.name)
		}
	}
	return names
}

// HasMembers reports whether a protocol has attached its Members to a group.
func (s *Store) HasMembers(group string) bool {
	gr := s.groups[group]
	return gr != nil && gr.members != noMembers{}
}

// DeleteForeignOffsets deletes what a replay that skipped records has left of an earlier group of
// another type: the committed and pending offsets of a share group, or the positions of another.
func (s *Store) DeleteForeignOffsets(group string) {
	gr := s.groups[group]
	isShare := gr.isShare()
	for _, p := range gr.partitionsWhere(func(_ string, o timedOffset) bool { return o.Share.Exists() != isShare }) {
		s.deleteOffset(gr, p)
	}

	if isShare {
		s.deleteOrigins(gr)
		for _, p := range gr.pendingPartitions() {
			s.deletePendingWhere(gr, p, anyPending)
		}
	}
}
