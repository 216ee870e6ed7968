package coordinator

import (
	"math"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// sweeping finds the offsets of topics that were deleted. Nobody is answered with them meanwhile: whoever reads an offset compares
// its topic's id. One look runs at a time.
type sweeping struct {
	due   classic.Time
	found chan sweepResult
	// refreshed is set once the metadata was refreshed after the load. From then on Node.Topics
	// includes the creation of every topic that a stored offset names.
	refreshed bool
}

type sweepResult struct {
	gone []topic
	err  error // of the metadata refresh
}

// refreshRetry is the time until a shard repeats its first sweep after a failure, in milliseconds.
const refreshRetry = 1000

// topic is one as offsets name it.
type topic struct {
	name string
	id   [16]byte
}

// sweep looks for offsets of topics that do not exist. The topics are compared when this node has learned of all there are: one
// that it does not know yet is not gone.
func (s *shard) sweep() {
	s.sweeping.due = math.MaxInt64
	named := s.topics()
	s.c.tasks.Go(func() {
		var gone []topic
		err := s.c.node.Refresh(s.ctx)
		if err == nil {
			view := s.c.node.Topics()
			for t := range named {
				if known, ok := view.ByName(t.name); !ok || known.ID != t.id {
					gone = append(gone, t)
				}
			}
		}
		s.sweeping.found <- sweepResult{gone, err}
	})
}

// topics are those that offsets are committed for.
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

// forget drops the offsets of topics that are gone.
func (s *shard) forget(result sweepResult) {
	now := s.c.time()
	for _, t := range result.gone {
		s.groups.DeleteTopicOffsets(now, t.name, t.id)
	}
	s.sweeping.due = now + classic.Time(s.c.config.SweepInterval.Milliseconds())
	if s.sweeping.refreshed = s.sweeping.refreshed || result.err == nil; !s.sweeping.refreshed {
		s.sweeping.due = min(s.sweeping.due, now+refreshRetry)
	}
}
