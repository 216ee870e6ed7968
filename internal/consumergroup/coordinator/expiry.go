package coordinator

import (
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// expiring schedules offset expiry. Each round asks the node for a new cutoff, outside the shard's
// goroutine. One round runs at a time.
type expiring struct {
	due   store.Time
	found chan cutoffResult
}

type cutoffResult struct {
	now, cutoff time.Time
	err         error
}

// scheduleExpiry sets the time of the next round.
func (s *shard) scheduleExpiry() {
	s.expiring.due = s.c.time() + store.Time(s.c.config.Offsets.ExpiryInterval())
}

// askCutoff starts a round, unless there is nothing that could expire or no space for tombstones.
func (s *shard) askCutoff() {
	if s.groups.Len() == 0 || s.c.diskFull() {
		s.scheduleExpiry()
		return
	}
	s.expiring.due = math.MaxInt64
	s.c.tasks.Go(func() {
		now, cutoff, err := s.c.node.OffsetExpiryCutoff(s.ctx)
		s.expiring.found <- cutoffResult{now, cutoff, err}
	})
}

// expire ends a round.
func (s *shard) expire(result cutoffResult) {
	s.scheduleExpiry()
	if result.err != nil {
		s.c.log.Debug("offset expiry postponed", "partition", s.id.index, "error", result.err)
		return
	}
	s.groups.Expire(s.c.time(), store.Horizon{
		Now: store.Timestamp(result.now.UnixMilli()), Cutoff: store.Timestamp(result.cutoff.UnixMilli()),
	})
}
