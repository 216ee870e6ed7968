package store

import (
	"bytes"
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

// Clamp returns the moves that bring every committed offset from floor on into the range from low
// to high inclusive, ordered by group. It does not apply them.
func (c *Commits) Clamp(floor, low, high int64) []Clamp {
	var clamps []Clamp
	for _, name := range slices.Sorted(maps.Keys(c.byGroup)) {
		value := c.byGroup[name]
		from, to := value.Offset, min(max(value.Offset, low), high)
		if from < floor || from == to {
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
