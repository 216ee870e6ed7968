package store

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Commits holds the offset that each group has committed for one partition. It is built from the
// records of __consumer_offsets without a coordinator, for commands that run on a stopped node.
type Commits struct {
	partition Partition
	topicID   [16]byte
	byGroup   map[string]kmsg.OffsetCommitValue
}

// NewCommits returns empty Commits for a partition of the topic with the given ID.
func NewCommits(partition Partition, topicID [16]byte) *Commits {
	return &Commits{partition: partition, topicID: topicID, byGroup: map[string]kmsg.OffsetCommitValue{}}
}

// Replay applies the next record of the log. Like Store.Replay, it skips an unreadable record.
// It does not retain r.
func (c *Commits) Replay(r Record) {
	var key kmsg.OffsetCommitKey
	version := versionOf(r.Key)
	if version < 0 || version > offsetKeyVersion || key.ReadFrom(r.Key) != nil || (Partition{key.Topic, key.Partition}) != c.partition {
		return
	}
	var value kmsg.OffsetCommitValue
	switch version = versionOf(r.Value); {
	case r.Value == nil:
		delete(c.byGroup, key.Group)
	case version < 0 || version > valueVersionMax || value.ReadFrom(bytes.Clone(r.Value)) != nil:
	case value.TopicID == c.topicID:
		c.byGroup[key.Group] = value
	default: // committed for another topic of the same name
		delete(c.byGroup, key.Group)
	}
}

// Clamp is the move of one group's committed offset.
type Clamp struct {
	Group    string
	From, To int64
	// Record commits To. It keeps the metadata, time and Lifetime of the original commit, and has
	// no leader epoch, since the original one describes a record that no longer exists.
	Record Record
	// Committed is the time of the original commit, in milliseconds since 1970.
	Committed int64
}

// Clamp returns the moves that bring the committed offsets into the range from low to high
// inclusive, ordered by group. It leaves out the offsets below ignoreBelow, and applies nothing.
func (c *Commits) Clamp(ignoreBelow, low, high int64) []Clamp {
	var clamps []Clamp
	for _, name := range slices.Sorted(maps.Keys(c.byGroup)) {
		value := c.byGroup[name]
		from, to := value.Offset, min(max(value.Offset, low), high)
		if from < ignoreBelow || from == to {
			continue
		}
		value.Version, value.Offset, value.LeaderEpoch = offsetValueVersion, to, -1
		clamps = append(clamps, Clamp{
			Group: name, From: from, To: to, Committed: value.CommitTimestamp,
			Record: Record{offsetKey(name, c.partition), value.AppendTo(nil)},
		})
	}
	return clamps
}

// CommitSet is Commits for all partitions.
type CommitSet struct {
	topicID     func(Partition) ([16]byte, bool)
	byPartition map[Partition]*Commits
}

// NewCommitSet returns an empty set. topicID returns the ID of a partition's topic, or false if the
// partition does not exist.
func NewCommitSet(topicID func(Partition) ([16]byte, bool)) *CommitSet {
	return &CommitSet{topicID: topicID, byPartition: map[Partition]*Commits{}}
}

// Replay is like Commits.Replay.
func (s *CommitSet) Replay(r Record) {
	var key kmsg.OffsetCommitKey
	if version := versionOf(r.Key); version < 0 || version > offsetKeyVersion || key.ReadFrom(r.Key) != nil {
		return
	}
	p := Partition{key.Topic, key.Partition}
	if s.byPartition[p] == nil {
		id, exists := s.topicID(p)
		if !exists {
			return
		}
		s.byPartition[p] = NewCommits(p, id)
	}
	s.byPartition[p].Replay(r)
}

// Partitions returns the partitions for which offsets were committed, by topic and index.
func (s *CommitSet) Partitions() []Partition {
	return slices.SortedFunc(maps.Keys(s.byPartition), func(a, b Partition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index))
	})
}

// Of returns the commits for one of Partitions.
func (s *CommitSet) Of(p Partition) *Commits { return s.byPartition[p] }

// CommitsByPartition is Commits for several partitions.
type CommitsByPartition map[Partition]*Commits

// Replay passes the next record of the log to the Commits of its partition, if there are any.
func (c CommitsByPartition) Replay(r Record) {
	var key kmsg.OffsetCommitKey
	if version := versionOf(r.Key); version < 0 || version > offsetKeyVersion || key.ReadFrom(r.Key) != nil {
		return
	}
	if commits, ok := c[Partition{key.Topic, key.Partition}]; ok {
		commits.Replay(r)
	}
}
