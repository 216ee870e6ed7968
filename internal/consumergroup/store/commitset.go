package store

import (
	"cmp"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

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
