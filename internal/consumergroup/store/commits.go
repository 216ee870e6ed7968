package store

import (
	"bytes"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// CommitSet reads the committed offsets from the records of __consumer_offsets without a
// coordinator. Commands that give up records use it to find the groups that they affect. The
// positions of share groups count as committed offsets.
type CommitSet struct {
	topicID     func(Partition) ([16]byte, bool)
	byPartition map[Partition]*Commits
	origins     map[string]map[string]origin // by topic and group
}

// NewCommitSet returns an empty set. topicID returns the ID of a partition's topic, or false if the
// partition does not exist.
func NewCommitSet(topicID func(Partition) ([16]byte, bool)) *CommitSet {
	return &CommitSet{topicID: topicID, byPartition: map[Partition]*Commits{}, origins: map[string]map[string]origin{}}
}

// Replay applies the next record of the log. It skips a record that is unreadable, or neither an
// offset nor an origin, and does not retain r.
func (s *CommitSet) Replay(r Record) {
	var key kmsg.OffsetCommitKey
	switch version := versionOf(r.Key); {
	case version == pendingKeyVersion:
		if p, err := decodePending(r); err == nil && s.track(p.Partition) {
			s.byPartition[p.Partition].applyPending(string(r.Key), p)
		}
	case version == originKeyVersion:
		s.replayOrigin(r)
	case version < 0 || version > offsetKeyVersion || key.ReadFrom(r.Key) != nil:
	case s.track(Partition{key.Topic, key.Partition}):
		s.byPartition[Partition{key.Topic, key.Partition}].apply(key.Group, r)
	}
}

func (s *CommitSet) replayOrigin(r Record) {
	switch group, topic, o, err := decodeOrigin(r); {
	case err != nil:
	case r.Value == nil:
		delete(s.origins[topic], group)
	case s.origins[topic] == nil:
		s.origins[topic] = map[string]origin{group: o}
	default:
		s.origins[topic][group] = o
	}
}

// IncludeAdded adds a commit of offset 0 for each group to which one of the partitions is an added
// one without a commit, as in a topic that was missing when the group last ran. It must follow
// the replay.
func (s *CommitSet) IncludeAdded(partitions iter.Seq[Partition]) {
	for p := range partitions {
		for group, o := range s.origins[p.Topic] {
			if p.Index < o.partitions || !s.track(p) {
				continue
			}

			c := s.byPartition[p]
			if _, committed := c.byGroup[group]; !committed && (c.topicID == o.topic || o.isMissing()) {
				c.byGroup[group] = kmsg.OffsetCommitValue{
					Version: offsetValueVersion, LeaderEpoch: -1, CommitTimestamp: int64(o.written), TopicID: c.topicID,
				}
			}
		}
	}
}

// track adds a partition to the set, and returns false if it does not exist.
func (s *CommitSet) track(p Partition) bool {
	if s.byPartition[p] == nil {
		id, exists := s.topicID(p)
		if !exists {
			return false
		}
		s.byPartition[p] = &Commits{p, id, map[string]kmsg.OffsetCommitValue{}, map[string]*pendingOffset{}}
	}
	return true
}

// Partitions returns the partitions for which offsets were committed, by topic and index.
func (s *CommitSet) Partitions() []Partition {
	return slices.SortedFunc(maps.Keys(s.byPartition), Partition.compare)
}

// Of returns the commits for one of Partitions.
func (s *CommitSet) Of(p Partition) *Commits { return s.byPartition[p] }

// Commits holds the offset that each group has committed for one partition.
type Commits struct {
	partition Partition
	topicID   [16]byte
	byGroup   map[string]kmsg.OffsetCommitValue
	pending   map[string]*pendingOffset // by the key of the record
}

func (c *Commits) applyPending(key string, p *pendingOffset) {
	if p.TopicID == c.topicID { // a tombstone has none
		c.pending[key] = p
	} else {
		delete(c.pending, key)
	}
}

// apply stores the value of a group's record for the partition.
func (c *Commits) apply(group string, r Record) {
	var value kmsg.OffsetCommitValue
	switch version := versionOf(r.Value); {
	case r.Value == nil:
		delete(c.byGroup, group)
	case version < 0 || version > valueVersionMax || value.ReadFrom(bytes.Clone(r.Value)) != nil:
	case value.TopicID == c.topicID:
		c.byGroup[group] = value
	default: // committed for another topic of the same name
		delete(c.byGroup, group)
	}
}

// AdvancePositions gives each position the start offset and the deliveries that its partition has under
// its state ID. If find has none, as for a group that was reset or has given way, the position is the whole
// state. Only ReplaceStateIDs and Clamp write the result.
func (c *Commits) AdvancePositions(find func(share.StateID) (_ share.Position, found bool)) {
	for _, name := range slices.Sorted(maps.Keys(c.byGroup)) {
		value := c.byGroup[name]
		state := shareStateOf(&value)
		p, found := find(state.ID)
		if !found {
			continue
		}

		dropDeliveries(&value)
		value.Offset = int64(p.Start)
		state.Deliveries = p.Deliveries
		state.store(&value)
		c.byGroup[name] = value
	}
}

// ReplaceStateIDs gives each position a state ID from random, in the order of their groups, and passes
// its new record and the time of its commit to write. Later calls of Clamp keep the new IDs.
func (c *Commits) ReplaceStateIDs(random io.Reader, write func(r Record, committed int64) error) error {
	for _, name := range slices.Sorted(maps.Keys(c.byGroup)) {
		value := c.byGroup[name]
		state := shareStateOf(&value)
		if !state.Exists() {
			continue
		}

		if _, err := io.ReadFull(random, state.ID[:]); err != nil {
			return fmt.Errorf("choose a state ID: %w", err)
		}
		state.store(&value)
		c.byGroup[name] = value

		if err := write(Record{offsetKey(name, c.partition), value.AppendTo(nil)}, value.CommitTimestamp); err != nil {
			return err
		}
	}
	return nil
}

// Clamp is the move of one group's committed offset.
type Clamp struct {
	Group    string
	From, To int64
	// Record commits To. It keeps the metadata, time, Lifetime and ShareState of the original commit,
	// and has no leader epoch, since the original one describes a record that no longer exists.
	Record Record
	// Committed is the time of the original commit, in milliseconds since 1970.
	Committed int64
}

// Clamp returns the moves that bring the committed offsets into the range from low to high
// inclusive, ordered by group. It leaves out the offsets below ignoreBelow, and applies nothing.
// A position also moves if its deliveries end above high. It loses them, and From is their end.
// Moves of pending offsets follow. These stay pending, since their transactions may yet abort.
func (c *Commits) Clamp(ignoreBelow, low, high int64) []Clamp {
	var clamps []Clamp
	for _, name := range slices.Sorted(maps.Keys(c.byGroup)) {
		value := c.byGroup[name]
		from, to := value.Offset, min(max(value.Offset, low), high)

		// New records will reuse the offsets above high, so no deliveries may name those.
		if next := int64(shareStateOf(&value).Deliveries.Next()); next > high {
			from = next
			dropDeliveries(&value)
		}
		if from < ignoreBelow || from == to {
			continue
		}

		value.Version, value.Offset, value.LeaderEpoch = offsetValueVersion, to, -1
		clamps = append(clamps, Clamp{
			Group: name, From: from, To: to, Committed: value.CommitTimestamp,
			Record: Record{offsetKey(name, c.partition), value.AppendTo(nil)},
		})
	}
	for _, key := range slices.Sorted(maps.Keys(c.pending)) {
		p := *c.pending[key]
		if from, to := p.Offset.Offset, min(max(p.Offset.Offset, low), high); from >= ignoreBelow && from != to {
			p.Offset.Offset, p.LeaderEpoch = to, -1
			clamps = append(clamps, Clamp{Group: p.group.name, From: from, To: to, Record: p.record()})
		}
	}
	return clamps
}
