package coordinator

import (
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Commit handles OffsetCommit. Unless err is set, it returns one error, or nil, per offset. The
// topic IDs must come from this node's Topics. A commit that exceeds one batch is not atomic.
func (c *Coordinator) Commit(caller Caller, m store.Membership, offsets []store.Commit) (partitions []error, err error) {
	s, err := c.shardForWrite(m.Group)
	if err != nil {
		return nil, err
	}
	if err := store.CheckCommit(m.Group, len(offsets)); err != nil {
		return nil, err
	}
	next := func(first int) int {
		end := first
		for size := 0; end < min(len(offsets), first+stepItems) && size < batchBytes; end++ {
			size += offsets[end].RecordBytes(m.Group)
		}
		return end
	}
	return executeRows(s, caller, len(offsets), next, rowResults.failed, func(g *consumer.Groups, now store.Time, first, end int) (a rowResults) {
		var ordered []store.Commit
		ordered, a.err = s.orderByTopicID(m.Group, offsets[first:end])
		if a.err == nil {
			g.Commit(now, m, ordered, func(rows []error) { a.rows = rows })
		}
		return a
	})
}

// orderByTopicID stops a late commit for a deleted topic from replacing an offset of a newer topic
// with the same name. Such a commit was resolved before the deletion, so it counts as stored and
// then deleted with its topic; the result repeats the stored offset in its place.
//
// It returns ErrLoading if the stored offset may belong to a topic that this node does not know
// yet.
func (s *shard) orderByTopicID(groupID string, offsets []store.Commit) ([]store.Commit, error) {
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
