package store

import (
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// SavedCommit is a committed offset or a position that a backup keeps for a deleted topic.
type SavedCommit struct {
	Group     []byte `json:"group"` // need not be UTF-8
	Partition int32  `json:"partition"`
	Value     []byte `json:"value"` // of its record
}

// Saved returns the commits in the order of their groups. It leaves out pending offsets.
func (c *Commits) Saved() (saved []SavedCommit) {
	for _, name := range slices.Sorted(maps.Keys(c.byGroup)) {
		value := c.byGroup[name]
		saved = append(saved, SavedCommit{Group: []byte(name), Partition: c.partition.Index, Value: value.AppendTo(nil)})
	}
	return saved
}

// Record returns the record that commits the offset again for a topic of this name, and the time of
// the original commit in milliseconds since 1970.
func (s SavedCommit) Record(topic string) (_ Record, committed int64, _ error) {
	var value kmsg.OffsetCommitValue
	if err := value.ReadFrom(s.Value); err != nil {
		return Record{}, 0, fmt.Errorf("decode the offset of group %.100q: %w", s.Group, err)
	}

	key := offsetKey(string(s.Group), Partition{Topic: topic, Index: s.Partition})
	return Record{Key: key, Value: s.Value}, value.CommitTimestamp, nil
}
