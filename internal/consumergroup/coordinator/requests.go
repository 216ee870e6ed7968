package coordinator

import (
	"cmp"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// Caller is whoever waits for an answer. He waits no longer when one of the channels is closed.
type Caller struct {
	Stopping, Aborted <-chan struct{}
	// Taken, unless it is nil, is called when nothing of the request is needed any more and the answer is still to come. The wait for
	// other members can take minutes.
	Taken func()
}

// ask has a request carried out by the shard of a group, and waits for the answer. rests says whether an answer rests on the state
// alone: then this replica must have confirmed that it leads before the answer is given. So must it be before a refusal, which may
// make a client give up what it has.
func ask[A any](c *Coordinator, caller Caller, groupID string, rests func(A) bool, put func(*classic.Groups, classic.Time, func(A))) (A, error) {
	s, err := c.of(groupID)
	if err != nil {
		return *new(A), err
	}
	return askShard(s, caller, rests, put)
}

func askShard[A any](s *shard, caller Caller, rests func(A) bool, put func(*classic.Groups, classic.Time, func(A))) (A, error) {
	reply, taken := make(chan A, 1), make(chan struct{})
	q := func(s *shard, now classic.Time) {
		put(s.groups, now, func(a A) { s.hold(answer{give: func() { reply <- a }, rests: rests(a)}) })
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
	case a := <-reply: // at the same moment
		return a, nil
	default:
		return none, ErrNotCoordinator
	}
}

// Join handles JoinGroup. It waits until the group has all its members.
func (c *Coordinator) Join(caller Caller, j *classic.Join) classic.Joined {
	a, err := ask(c, caller, j.Group, func(a classic.Joined) bool { return a.Err != nil }, func(g *classic.Groups, now classic.Time, answer func(classic.Joined)) { g.Join(now, j, answer) })
	a.Err = cmp.Or(err, a.Err)
	return a
}

// Sync handles SyncGroup. It waits until the leader of the group has sent the assignment.
func (c *Coordinator) Sync(caller Caller, s *classic.Sync) classic.Synced {
	a, err := ask(c, caller, s.Group, func(a classic.Synced) bool { return a.Err != nil }, func(g *classic.Groups, now classic.Time, answer func(classic.Synced)) { g.Sync(now, s, answer) })
	a.Err = cmp.Or(err, a.Err)
	return a
}

// Heartbeat handles Heartbeat.
func (c *Coordinator) Heartbeat(caller Caller, m classic.Membership) error {
	a, err := ask(c, caller, m.Group, refused, func(g *classic.Groups, now classic.Time, answer func(error)) { g.Heartbeat(now, m, answer) })
	return cmp.Or(err, a)
}

// each is an answer with an error, or nil, for each of those asked for, unless it has one for all.
type each struct {
	rows []error
	err  error
}

func (e each) refused() bool { return e.err != nil || anyRefused(e.rows) }

func refused(err error) bool { return err != nil }

func anyRefused(rows []error) bool { return slices.ContainsFunc(rows, refused) }

func always[A any](A) bool { return true }

// Leave handles LeaveGroup; there is an error, or nil, for each of those that leave, unless err is set.
func (c *Coordinator) Leave(caller Caller, groupID string, leaving []classic.Leaving) (members []error, err error) {
	a, err := ask(c, caller, groupID, each.refused, func(g *classic.Groups, now classic.Time, answer func(each)) {
		g.Leave(now, groupID, leaving, func(members []error, err error) { answer(each{members, err}) })
	})
	return a.rows, cmp.Or(err, a.err)
}

// Committed handles OffsetFetch: one row for each partition, without an Offset where none is committed; a nil partitions asks for
// all there are.
func (c *Coordinator) Committed(caller Caller, groupID string, partitions []classic.Partition) ([]classic.Committed, error) {
	return ask(c, caller, groupID, always, func(g *classic.Groups, _ classic.Time, answer func([]classic.Committed)) {
		g.Committed(groupID, partitions, answer)
	})
}

// Describe handles DescribeGroups for one group; nil: there is none.
func (c *Coordinator) Describe(caller Caller, groupID string) (*classic.Description, error) {
	return ask(c, caller, groupID, always, func(g *classic.Groups, _ classic.Time, answer func(*classic.Description)) {
		g.Describe(groupID, answer)
	})
}

// Delete handles DeleteGroups for one group. Where there is nothing to delete, no record says so.
func (c *Coordinator) Delete(caller Caller, groupID string) error {
	a, err := ask(c, caller, groupID, always, func(g *classic.Groups, now classic.Time, answer func(error)) { g.Delete(now, groupID, answer) })
	return cmp.Or(err, a)
}

// DeleteOffsets handles OffsetDelete; there is an error, or nil, for each of the partitions, unless err is set.
func (c *Coordinator) DeleteOffsets(caller Caller, groupID string, partitions []classic.Partition) (rows []error, err error) {
	a, err := ask(c, caller, groupID, always, func(g *classic.Groups, now classic.Time, answer func(each)) {
		g.DeleteOffsets(now, groupID, partitions, func(rows []error, err error) { answer(each{rows, err}) })
	})
	return a.rows, cmp.Or(err, a.err)
}

// List handles ListGroups: all groups that this node coordinates. It fails while one of its partitions is being loaded.
func (c *Coordinator) List(caller Caller) ([]classic.Listed, error) {
	var all []classic.Listed
	topic, ok := c.node.Topics().ByName(metadata.OffsetsTopic)
	for i := 0; ok && i < len(topic.Partitions); i++ {
		s, err := c.at(place{topic.ID, int32(i)})
		if errors.Is(err, ErrNotCoordinator) {
			continue
		}
		if err != nil {
			return nil, err
		}
		listed, err := askShard(s, caller, always, func(g *classic.Groups, _ classic.Time, answer func([]classic.Listed)) { g.List(answer) })
		if err != nil { // the partition is lost, and another node lists its groups soon
			return nil, ErrLoading
		}
		all = append(all, listed...)
	}
	return all, nil
}

// serving are all shards, in the order of their partitions.
func (c *Coordinator) serving() []*shard {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]*shard, 0, len(c.shards))
	for _, s := range c.shards {
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b *shard) int { return cmp.Compare(a.place.index, b.place.index) })
	return all
}
