package coordinator

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Summary is a group of any type in a list.
type Summary struct {
	store.Listed
	// Idle is that of store.Store.Idle, or NoIdleTime for a share group.
	Idle time.Duration
	// offsets counts the partitions in which a consumer group has an offset.
	offsets int
}

// NoIdleTime stands for the idle time of a share group or a missing group.
const NoIdleTime time.Duration = -1

// List handles ListGroups. It returns all groups that this node coordinates, or ErrLoading while
// any of its partitions is loading.
func (c *Coordinator) List(caller Caller) ([]Summary, error) {
	var all []Summary
	var total gathering
	for i := range int32(c.shards.Partitions()) {
		s, err := c.shards.FindPartition(i)
		if errors.Is(err, ErrNotCoordinator) {
			continue
		}
		if err == nil && !total.large && len(all) > stepItems {
			err = total.admit(caller)
		}
		if err != nil {
			return nil, err
		}

		// One ReadIndex round after the last step shows that the shard led during all of them.
		isLast := func(part listPart) bool { return part.next == "" }
		if _, err := s.list(caller, isLast, func(g Summary) { all = append(all, g) }); err != nil {
			return nil, ErrLoading // leadership moved; the new leader will list these groups
		}
	}
	return all, nil
}

// listPart is the result of one step of a list.
type listPart struct {
	groups []Summary
	next   string // the first group of the next step, or "" after the last
	usage  float64
}

// list passes the shard's groups to visit in name order, on the caller's goroutine, and returns
// store.Store.Usage. The shard serves other requests between the steps.
func (s *shard) list(caller Caller, needsReadIndex func(listPart) bool, visit func(Summary)) (usage float64, _ error) {
	for next := ""; ; {
		from := next // the step may still run after a canceled wait
		part, err := executeOn(s, caller, needsReadIndex, func(_ *consumer.Groups, _ store.Time, respond func(listPart)) {
			respond(s.listStep(from))
		})
		if err != nil {
			return 0, err
		}

		for _, g := range part.groups {
			visit(g)
		}
		if next = part.next; next == "" {
			return part.usage, nil
		}
	}
}

func (s *shard) listStep(from string) listPart {
	part := listPart{usage: s.groups.Usage()}
	now, work := s.now(), 0
	for listed := range s.groups.ListFrom(from) {
		if work >= stepItems {
			part.next = listed.Group
			break
		}

		g := Summary{Listed: listed, Idle: s.idle(now, listed.Group)}
		added := s.groups.CountAdded(g.Group)
		if g.Type != store.TypeShare {
			_, committed := s.groups.Count(g.Group)
			g.offsets = committed + added
		}
		part.groups = append(part.groups, g)
		work += 1 + added
	}
	return part
}

// IdleTimes returns the idle time of each group, or NoIdleTime.
func (c *Coordinator) IdleTimes(caller Caller, groupIDs []string) []Result[time.Duration] {
	return (&bulk[string, time.Duration]{
		items: groupIDs, group: itself,
		cost: func(*shard, string) (handled, gathered int) { return 0, 0 },
		run:  func(s *shard, id string) (time.Duration, error) { return s.idle(s.now(), id), nil },
	}).execute(c, caller)
}

func (s *shard) idle(now store.Time, group string) time.Duration {
	idle, known := s.groups.Idle(now, group)
	if !known {
		return NoIdleTime
	}
	return time.Duration(idle) * time.Millisecond
}
