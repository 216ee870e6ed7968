package coordinator

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
)

// Join handles JoinGroup. It blocks until the join phase ends.
func (c *Coordinator) Join(caller Caller, j *classic.Join) classic.Joined {
	a, err := execute(c.shardForJoin, caller, j.Group, func(a classic.Joined) bool { return a.Err != nil }, func(g *consumer.Groups, now store.Time, respond func(classic.Joined)) {
		g.Join(now, j, respond)
	})
	a.Err = cmp.Or(err, a.Err)
	return a
}

// Sync handles SyncGroup. It blocks until the group leader has sent the assignment.
func (c *Coordinator) Sync(caller Caller, s *classic.Sync) classic.Synced {
	mutable := false // the assignment can change within a generation; see ConsumerHeartbeat
	a, err := execute(c.shardForWrite, caller, s.Group, func(a classic.Synced) bool { return a.Err != nil || mutable }, func(g *consumer.Groups, now store.Time, respond func(classic.Synced)) {
		mutable = g.IsConsumerGroup(s.Group)
		g.Sync(now, s, respond)
	})
	a.Err = cmp.Or(err, a.Err)
	return a
}

// Heartbeat handles Heartbeat.
func (c *Coordinator) Heartbeat(caller Caller, m store.Membership) error {
	a, err := execute(c.shards.Find, caller, m.Group, isError, func(g *consumer.Groups, now store.Time, respond func(error)) { respond(g.Heartbeat(now, m)) })
	return cmp.Or(err, a)
}

// rowResults holds one error, or nil, per requested item, or a single error for all.
type rowResults struct {
	rows []error
	err  error
}

func (e rowResults) failed() bool { return e.err != nil || anyError(e.rows) }

func isError(err error) bool { return err != nil }

func anyError(rows []error) bool { return slices.ContainsFunc(rows, isError) }

func always[A any](A) bool { return true }

// Leave handles LeaveGroup. Unless err is set, it returns one error, or nil, per member.
func (c *Coordinator) Leave(caller Caller, groupID string, leaving []classic.Leaving) (members []error, err error) {
	a, err := execute(c.shardForWrite, caller, groupID, rowResults.failed, func(g *consumer.Groups, now store.Time, respond func(rowResults)) {
		members, err := g.Leave(now, groupID, leaving)
		respond(rowResults{members, err})
	})
	return a.rows, cmp.Or(err, a.err)
}

// OffsetQuery asks for the offsets of one consumer group: of all partitions if Partitions is nil.
type OffsetQuery struct {
	Group      string
	Partitions []store.Partition
	// Member and Epoch identify the sender (OffsetFetch v9+). An empty Member is not checked.
	Member string
	Epoch  int32
	// Stable marks the partitions that have pending offsets (require_stable).
	Stable bool
	// Share asks for sharegroup.Groups.Starts instead.
	Share bool
}

// Committed handles OffsetFetch and DescribeShareGroupOffsets. A query's result has one row per
// partition, with a nil Offset if none is committed.
func (c *Coordinator) Committed(caller Caller, queries []OffsetQuery) []Result[[]store.Committed] {
	steps := make([]OffsetQuery, 0, len(queries))
	for _, q := range queries {
		for len(q.Partitions) > stepItems {
			step := q
			step.Partitions, q.Partitions = q.Partitions[:stepItems], q.Partitions[stepItems:]
			steps = append(steps, step)
		}
		steps = append(steps, q)
	}
	parts := (&bulk[OffsetQuery, []store.Committed]{
		items: steps, group: func(q OffsetQuery) string { return q.Group },
		cost: func(s *shard, q OffsetQuery) (handled, gathered int) {
			if q.Partitions != nil {
				return len(q.Partitions), 0
			}
			_, offsets := s.groups.Count(q.Group)
			offsets += s.groups.CountPending(q.Group) + s.groups.CountAdded(q.Group)
			if q.Share {
				offsets = s.shares.StartsMax(q.Group, viewTopics{s.view})
			}
			return offsets, offsets
		},
		run: func(s *shard, q OffsetQuery) ([]store.Committed, error) {
			if err := s.groups.MayFetch(store.Membership{Group: q.Group, Member: q.Member, Generation: q.Epoch}); err != nil {
				return nil, err
			}
			if q.Share {
				return s.shares.Starts(q.Group, q.Partitions, viewTopics{s.view}), nil
			}
			return s.committed(q)
		},
	}).execute(c, caller)
	results := parts[:0]
	for _, q := range queries {
		r, n := parts[0], max((len(q.Partitions)+stepItems-1)/stepItems, 1)
		for _, part := range parts[1:n] {
			r.Value, r.Err = append(r.Value, part.Value...), cmp.Or(r.Err, part.Err)
		}
		if r.Err != nil {
			r.Value = nil
		}
		results, parts = append(results, r), parts[n:]
	}
	return results
}

func itself(groupID string) string { return groupID }

// Describe handles DescribeGroups. The value is nil unless the group exists and is a classic group.
func (c *Coordinator) Describe(caller Caller, groupIDs []string) []Result[*classic.Description] {
	return (&bulk[string, *classic.Description]{
		items: groupIDs, group: itself,
		cost: func(s *shard, id string) (handled, gathered int) {
			members, _ := s.groups.Count(id)
			return members, members
		},
		run: func(s *shard, id string) (*classic.Description, error) { return s.groups.Describe(id), nil },
	}).execute(c, caller)
}

// Delete handles DeleteGroups. It always waits for ReadIndex, because a deletion may write no
// record.
func (c *Coordinator) Delete(caller Caller, groupIDs []string) []Result[struct{}] {
	return c.deleteEach(caller, groupIDs, func(s *shard, id string) error { return s.groups.Delete(id) })
}

// DeleteIdle is Delete for the consumer groups that have been idle for at least a time. The others
// get store.ErrNotIdle. No commit or join can come between the check and the deletion.
func (c *Coordinator) DeleteIdle(caller Caller, groupIDs []string, least time.Duration) []Result[struct{}] {
	return c.deleteEach(caller, groupIDs, func(s *shard, id string) error {
		return s.groups.DeleteIdle(s.now(), id, store.Millis(least.Milliseconds()))
	})
}

func (c *Coordinator) deleteEach(caller Caller, groupIDs []string, remove func(*shard, string) error) []Result[struct{}] {
	return (&bulk[string, struct{}]{
		items: groupIDs, group: itself, writes: true,
		cost: func(s *shard, id string) (handled, gathered int) {
			_, offsets := s.groups.Count(id)
			return offsets + s.groups.CountPending(id), 0
		},
		run: func(s *shard, id string) (struct{}, error) { return struct{}{}, remove(s, id) },
	}).execute(c, caller)
}

// DeleteOffsets handles OffsetDelete. Unless err is set, it returns one error, or nil, per
// partition.
func (c *Coordinator) DeleteOffsets(caller Caller, groupID string, partitions []store.Partition) (rows []error, err error) {
	s, err := c.shardForWrite(groupID)
	if err != nil {
		return nil, err
	}
	next := func(first int) int { return min(first+stepItems, len(partitions)) }
	return executeRows(s, caller, len(partitions), next, always, func(first, end int, respond func(rowResults)) {
		rows, err := s.groups.DeleteOffsets(groupID, partitions[first:end])
		if first > 0 && errors.Is(err, store.ErrGroupNotFound) { // it ended with its last offset
			rows, err = make([]error, end-first), nil
		}
		respond(rowResults{rows, err})
	})
}

// confirmWait is how long a joining member waits for a confirmation of the metadata.
const confirmWait = time.Second

// ConsumerHeartbeat handles ConsumerGroupHeartbeat.
func (c *Coordinator) ConsumerHeartbeat(caller Caller, h *consumer.Heartbeat) consumer.Heartbeated {
	r, err := c.config.Consumer.Check(h)
	if err != nil {
		return consumer.Heartbeated{Err: err}
	}
	if c.shards.DiskFull() {
		r.ChangeErr = ErrDiskFull
	}
	find := c.shards.Find
	if h.Epoch == consumer.JoinEpoch {
		find = c.confirmedShardForJoin
	}
	// A deposed coordinator could repeat an assignment that its successor has revoked, since that
	// does not change the member epoch.
	needsReadIndex := func(a consumer.Heartbeated) bool { return a.Err != nil || a.Assignment != nil }
	a, err := execute(find, caller, h.Group, needsReadIndex, func(g *consumer.Groups, now store.Time, respond func(consumer.Heartbeated)) {
		respond(g.ConsumerHeartbeat(now, r))
	})
	a.Err = cmp.Or(err, a.Err)
	return a
}

// confirmedShardForJoin is shardForJoin, but waits briefly until a new shard can assign partitions,
// because the member would otherwise get them a heartbeat interval later.
func (c *Coordinator) confirmedShardForJoin(groupID string) (*shard, error) {
	s, err := c.shardForJoin(groupID)
	if err == nil {
		select {
		case <-s.confirmed:
		case <-s.Context().Done():
		case <-time.After(confirmWait):
		}
	}
	return s, err
}

// DescribeConsumer handles ConsumerGroupDescribe. The error for a classic or unknown group wraps
// store.ErrGroupNotFound.
func (c *Coordinator) DescribeConsumer(caller Caller, groupIDs []string) []Result[*consumer.Description] {
	return (&bulk[string, *consumer.Description]{
		items: groupIDs, group: itself,
		cost: func(s *shard, id string) (handled, gathered int) {
			items := s.groups.DescribeItems(id)
			return items, items
		},
		run: func(s *shard, id string) (*consumer.Description, error) {
			return s.groups.DescribeConsumer(id, viewTopics{c.node.Topics()})
		},
	}).execute(c, caller)
}

// Commit handles OffsetCommit. Unless err is set, it returns one error, or nil, per offset. The
// topic IDs must come from this node's Topics. A commit that exceeds one batch is not atomic.
func (c *Coordinator) Commit(caller Caller, m store.Membership, offsets []store.Commit) (partitions []error, err error) {
	return c.commitInSteps(caller, m.Group, offsets, func(s *shard, step []store.Commit, respond func(rowResults)) {
		ordered, err := s.orderByTopicID(m.Group, step)
		if err != nil {
			respond(rowResults{err: err})
			return
		}
		respond(rowResults{rows: s.groups.Commit(s.now(), m, ordered)})
	})
}

// commitInSteps passes a group's offsets to commit on its shard, about one batch at a time.
func (c *Coordinator) commitInSteps(caller Caller, groupID string, offsets []store.Commit,
	commit func(s *shard, step []store.Commit, respond func(rowResults)),
) ([]error, error) {
	s, err := c.shardForWrite(groupID)
	if err != nil {
		return nil, err
	}
	if err := store.CheckCommit(groupID, len(offsets)); err != nil {
		return nil, err
	}

	// The shard serves other groups between the steps of a large commit.
	next := func(first int) int {
		end := first
		for size := 0; end < min(len(offsets), first+stepItems) && size < coordination.BatchBytes; end++ {
			size += offsets[end].RecordBytes(groupID)
		}
		return end
	}
	step := func(first, end int, respond func(rowResults)) { commit(s, offsets[first:end], respond) }
	return executeRows(s, caller, len(offsets), next, rowResults.failed, step)
}

// orderByTopicID stops a late commit for a deleted topic from replacing a committed or pending
// offset of a newer topic with the same name. Such a commit was resolved before the deletion, so
// the result marks it as Obsolete.
//
// It returns ErrLoading if the stored offset may belong to a topic that this node does not know
// yet.
func (s *shard) orderByTopicID(groupID string, offsets []store.Commit) ([]store.Commit, error) {
	ordered := slices.Clone(offsets)
	for i, c := range offsets {
		if !s.groups.HasOtherTopic(groupID, c) {
			continue
		}

		if _, exists := s.c.node.Topics().ByID(c.TopicID); !exists {
			ordered[i].Obsolete = true
		} else if !s.sweeping.refreshed {
			return nil, ErrLoading
		}
	}
	return ordered, nil
}
