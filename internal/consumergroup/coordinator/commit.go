package coordinator

import (
	"cmp"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// Commit handles OffsetCommit. Unless err is set, it returns one error, or nil, per offset. The
// topic IDs must come from this node's Topics.
func (c *Coordinator) Commit(caller Caller, m classic.Membership, offsets []classic.Commit) (partitions []error, err error) {
	s, err := c.shardForWrite(m.Group)
	if err != nil {
		return nil, err
	}
	a, err := executeOn(s, caller, rowResults.failed, func(g *classic.Groups, now classic.Time, respond func(rowResults)) {
		ordered, err := s.orderByTopicID(m.Group, offsets)
		if err != nil {
			respond(rowResults{err: err})
			return
		}
		g.Commit(now, m, ordered, func(rows []error) { respond(rowResults{rows: rows}) })
	})
	return a.rows, cmp.Or(err, a.err)
}

// orderByTopicID stops a late commit for a deleted topic from replacing an offset of a newer topic
// with the same name. Such a commit was resolved before the deletion, so it counts as stored and
// then deleted with its topic; the result repeats the stored offset in its place.
//
// It returns ErrLoading if the stored offset may belong to a topic that this node does not know
// yet.
func (s *shard) orderByTopicID(groupID string, offsets []classic.Commit) ([]classic.Commit, error) {
	ordered := slices.Clone(offsets)
	for i, c := range offsets {
		stored, ok := s.groups.Stored(groupID, c.Partition)
		if !ok || stored.TopicID == c.TopicID {
			continue
		}
		if _, exists := s.c.node.Topics().ByID(c.TopicID); !exists {
			ordered[i].Offset = stored
		} else if !s.sweeping.refreshed {
			return nil, ErrLoading
		}
	}
	return ordered, nil
}
