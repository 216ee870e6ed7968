package coordinator

import (
	"cmp"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// Caller describes the sender of a request. Closing either channel cancels the wait.
type Caller struct {
	Stopping, Aborted <-chan struct{}
	// Taken, if not nil, is called once the request's memory is no longer needed. The response may
	// take minutes longer during a rebalance.
	Taken func()
}

// execute runs a request on its group's shard, as returned by find, and waits for the response.
// needsReadIndex reports whether a response must wait for a ReadIndex round. That applies to reads,
// and to rejections, which can make a client discard its state.
func execute[A any](find func(string) (*shard, error), caller Caller, groupID string, needsReadIndex func(A) bool, handle func(*classic.Groups, classic.Time, func(A))) (A, error) {
	s, err := find(groupID)
	if err != nil {
		return *new(A), err
	}
	return executeOn(s, caller, needsReadIndex, handle)
}

func executeOn[A any](s *shard, caller Caller, needsReadIndex func(A) bool, handle func(*classic.Groups, classic.Time, func(A))) (A, error) {
	reply, taken := make(chan A, 1), make(chan struct{})
	q := func(s *shard, now classic.Time) {
		handle(s.groups, now, func(a A) { s.hold(response{send: func() { reply <- a }, needsReadIndex: needsReadIndex(a)}) })
		close(taken)
	}
	var none A
	select {
	case s.queue <- q:
	case <-s.ended:
		return none, ErrNotCoordinator
	case <-caller.Stopping:
		return none, ErrNotCoordinator
	case <-caller.Aborted:
		return none, ErrNotCoordinator
	}
	if caller.Taken != nil {
		select {
		case <-taken:
			caller.Taken()
		case <-s.ended:
		case <-caller.Stopping:
		case <-caller.Aborted:
		}
	}
	select {
	case a := <-reply:
		return a, nil
	case <-s.ended:
	case <-caller.Stopping:
	case <-caller.Aborted:
	}
	select {
	case a := <-reply: // the response raced with the cancellation
		return a, nil
	default:
		return none, ErrNotCoordinator
	}
}

// Join handles JoinGroup. It blocks until the join phase ends.
func (c *Coordinator) Join(caller Caller, j *classic.Join) classic.Joined {
	a, err := execute(c.shardForWrite, caller, j.Group, func(a classic.Joined) bool { return a.Err != nil }, func(g *classic.Groups, now classic.Time, respond func(classic.Joined)) { g.Join(now, j, respond) })
	a.Err = cmp.Or(err, a.Err)
	return a
}

// Sync handles SyncGroup. It blocks until the group leader has sent the assignment.
func (c *Coordinator) Sync(caller Caller, s *classic.Sync) classic.Synced {
	a, err := execute(c.shardForWrite, caller, s.Group, func(a classic.Synced) bool { return a.Err != nil }, func(g *classic.Groups, now classic.Time, respond func(classic.Synced)) { g.Sync(now, s, respond) })
	a.Err = cmp.Or(err, a.Err)
	return a
}

// Heartbeat handles Heartbeat.
func (c *Coordinator) Heartbeat(caller Caller, m classic.Membership) error {
	a, err := execute(c.shardForGroup, caller, m.Group, isError, func(g *classic.Groups, now classic.Time, respond func(error)) { g.Heartbeat(now, m, respond) })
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
	a, err := execute(c.shardForWrite, caller, groupID, rowResults.failed, func(g *classic.Groups, now classic.Time, respond func(rowResults)) {
		g.Leave(now, groupID, leaving, func(members []error, err error) { respond(rowResults{members, err}) })
	})
	return a.rows, cmp.Or(err, a.err)
}

// Committed handles OffsetFetch. It returns one row per partition, with a nil Offset if none is
// committed, or all offsets if partitions is nil.
func (c *Coordinator) Committed(caller Caller, groupID string, partitions []classic.Partition) ([]classic.Committed, error) {
	return execute(c.shardForGroup, caller, groupID, always, func(g *classic.Groups, _ classic.Time, respond func([]classic.Committed)) {
		g.Committed(groupID, partitions, respond)
	})
}

// Describe handles DescribeGroups for one group. It returns nil if the group does not exist.
func (c *Coordinator) Describe(caller Caller, groupID string) (*classic.Description, error) {
	return execute(c.shardForGroup, caller, groupID, always, func(g *classic.Groups, _ classic.Time, respond func(*classic.Description)) {
		g.Describe(groupID, respond)
	})
}

// Delete handles DeleteGroups for one group. It always waits for ReadIndex, because a deletion may
// write no record.
func (c *Coordinator) Delete(caller Caller, groupID string) error {
	a, err := execute(c.shardForWrite, caller, groupID, always, func(g *classic.Groups, now classic.Time, respond func(error)) { g.Delete(now, groupID, respond) })
	return cmp.Or(err, a)
}

// DeleteOffsets handles OffsetDelete. Unless err is set, it returns one error, or nil, per
// partition.
func (c *Coordinator) DeleteOffsets(caller Caller, groupID string, partitions []classic.Partition) (rows []error, err error) {
	a, err := execute(c.shardForWrite, caller, groupID, always, func(g *classic.Groups, now classic.Time, respond func(rowResults)) {
		g.DeleteOffsets(now, groupID, partitions, func(rows []error, err error) { respond(rowResults{rows, err}) })
	})
	return a.rows, cmp.Or(err, a.err)
}

// List handles ListGroups. It returns all groups that this node coordinates, or ErrLoading while
// any of its partitions is loading.
func (c *Coordinator) List(caller Caller) ([]classic.Listed, error) {
	var all []classic.Listed
	topic, ok := c.node.Topics().ByName(metadata.OffsetsTopic)
	for i := 0; ok && i < len(topic.Partitions); i++ {
		s, err := c.shardForPartition(partitionID{topic.ID, int32(i)})
		if errors.Is(err, ErrNotCoordinator) {
			continue
		}
		if err != nil {
			return nil, err
		}
		listed, err := executeOn(s, caller, always, func(g *classic.Groups, _ classic.Time, respond func([]classic.Listed)) { g.List(respond) })
		if err != nil { // leadership moved; the new leader will list these groups
			return nil, ErrLoading
		}
		all = append(all, listed...)
	}
	return all, nil
}

// allShards returns all shards in partition order.
func (c *Coordinator) allShards() []*shard {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]*shard, 0, len(c.shards))
	for _, s := range c.shards {
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b *shard) int { return cmp.Compare(a.id.index, b.id.index) })
	return all
}
