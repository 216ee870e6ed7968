package coordinator

import (
	"math"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// sweeping finds and deletes the offsets of deleted topics. Until then they are not served, because
// readers compare topic IDs. One sweep runs at a time.
type sweeping struct {
	due   classic.Time
	found chan sweepResult
	// refreshed is set once the metadata was refreshed after the load. From then on Node.Topics
	// includes the creation of every topic that a stored offset names.
	refreshed bool
}

type sweepResult struct {
	deleted []topic
	err     error // of the metadata refresh
}

// refreshRetry is the time until a shard repeats its first sweep after a failure, in milliseconds.
const refreshRetry = 1000

// topic is a topic as recorded in a committed offset.
type topic struct {
	name string
	id   [16]byte
}

// sweep looks for offsets of deleted topics. It refreshes the metadata first, so that a topic this
// node has not seen yet is not mistaken for a deleted one.
func (s *shard) sweep() {
	s.sweeping.due = math.MaxInt64
	named := s.topics()
	s.c.tasks.Go(func() {
		var deleted []topic
		err := s.c.node.Refresh(s.ctx)
		if err == nil {
			view := s.c.node.Topics()
			for t := range named {
				if known, ok := view.ByName(t.name); !ok || known.ID != t.id {
					deleted = append(deleted, t)
				}
			}
		}
		s.sweeping.found <- sweepResult{deleted, err}
	})
}

// topics returns the topics that have committed offsets.
func (s *shard) topics() map[topic]struct{} {
	var groups []classic.Listed
	s.groups.List(func(all []classic.Listed) { groups = all })
	named := make(map[topic]struct{})
	for _, g := range groups {
		s.groups.Committed(g.Group, nil, func(offsets []classic.Committed) {
			for _, o := range offsets {
				named[topic{o.Topic, o.Offset.TopicID}] = struct{}{}
			}
		})
	}
	return named
}

// finishSweep deletes the offsets of deleted topics and schedules the next sweep.
func (s *shard) finishSweep(result sweepResult) {
	now := s.c.time()
	if s.c.diskFull() {
		result.deleted = nil // the next sweep finds them again
	}
	for _, t := range result.deleted {
		s.groups.DeleteTopicOffsets(now, t.name, t.id)
	}
	s.sweeping.due = now + classic.Time(s.c.config.SweepInterval.Milliseconds())
	if s.sweeping.refreshed = s.sweeping.refreshed || result.err == nil; !s.sweeping.refreshed {
		s.sweeping.due = min(s.sweeping.due, now+refreshRetry)
	}
}
