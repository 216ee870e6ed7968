package partition

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// taskEvictProducers is the task that EvictIdle schedules.
const taskEvictProducers raftgroup.MaintenanceTask = 1 << 7

// taskArgs holds the arguments of scheduled maintenance tasks.
type taskArgs struct {
	mu sync.Mutex
	// idle and most are the arguments of the latest EvictIdle.
	idle time.Duration
	most int
	// retentionLimit is the argument of the latest ApplyRetention, until it is used.
	retentionLimit batch.Offset
}

// Housekeep has the chores done soon, in the partition's own goroutine. It does not wait.
func (p *Replica) ScheduleMaintenance(tasks raftgroup.MaintenanceTask) {
	if p.loop != nil {
		p.tasks.Add(tasks, func() bool { return p.loop.Post(p.runMaintenance) })
	}
}

// Obey has the partition obey other settings soon, before any batch that is submitted later. They are what newest returns in the
// partition's own goroutine: so the newest count, whoever called last. It does not wait.
func (p *Replica) ApplyConfig(newest func() *Settings) {
	if p.loop != nil {
		p.loop.Post(func(time.Time) { p.sm.applyConfig(newest()) })
	}
}

// EvictIdle has up to most producers forgotten soon, least recently used first, of those that have been idle for as
// long as idle, and at least for ProducerEvictionMinAge. It does not wait. Of two calls that come close together the
// second may count for both.
func (p *Replica) EvictIdle(idle time.Duration, most int) {
	p.args.mu.Lock()
	p.args.idle, p.args.most = idle, most
	p.args.mu.Unlock()
	p.ScheduleMaintenance(taskEvictProducers)
}

// ApplyRetention is Housekeep(Retain), and also moves the log start past the segments that are
// expired by the partition's own settings and clock, but never above limit. The caller derives
// limit from a LogExtent. It does not wait.
func (p *Replica) ApplyRetention(limit batch.Offset) {
	p.args.mu.Lock()
	p.args.retentionLimit = limit
	p.args.mu.Unlock()
	p.ScheduleMaintenance(raftgroup.TaskRetention)
}

// LogExtent describes the segments of a partition at one moment.
type LogExtent struct {
	segments []seglog.SegmentInfo
	high     batch.Offset
}

// Extent returns the partition's segments; ok is false unless this replica leads.
func (p *Replica) Extent() (e LogExtent, ok bool) {
	status := p.Status()
	if !status.Ready {
		return LogExtent{}, false
	}
	return LogExtent{segments: p.log.Segments(), high: status.HighWatermark}, true
}

// ExpiredBefore returns the offset below which a replica with these settings and this wall clock
// considers the committed records expired.
func (e LogExtent) ExpiredBefore(s *Settings, now time.Time) batch.Offset {
	return min(s.expiredBefore(now.UnixMilli(), e.segments), e.high)
}

// housekeep does in the loop what the agenda says.
func (p *Replica) runMaintenance(now time.Time) {
	tasks := p.tasks.Take()
	if tasks&raftgroup.TaskExpireProducers != 0 {
		p.sm.expire(now)
	}
	if tasks&taskEvictProducers != 0 {
		p.args.mu.Lock()
		idle, most := p.args.idle, p.args.most
		p.args.mu.Unlock()
		p.sm.evict(now, idle, most)
	}
	if tasks&raftgroup.TaskRetention != 0 {
		p.args.mu.Lock()
		limit := p.args.retentionLimit
		p.args.retentionLimit = 0
		p.args.mu.Unlock()
		p.sm.applyRetention(now, limit)
		p.sm.RequestSweep()
	}
	if tasks&raftgroup.TaskRetrySnapshots != 0 {
		p.loop.RetrySnapshots()
	}
}

// DeleteRecords moves the log start up to before, or to the high watermark when before is -1. It returns the log start
// when that is durable; one that is higher already stays. ErrOutOfRange: before lies above the high watermark. ErrStopped,
// or the error of a ctx that ends first: the log start may move nevertheless.
func (p *Replica) DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error) {
	if p.loop == nil {
		return -1, p.offline()
	}
	type outcome struct {
		start batch.Offset
		err   error
	}
	ended := make(chan outcome, 1)
	posted := p.loop.Post(func(time.Time) {
		p.sm.deleteRecords(deletion{
			before:   before,
			done:     func(start batch.Offset, err error) { ended <- outcome{start, err} },
			canceled: func() bool { return ctx.Err() != nil },
		})
	})
	if !posted {
		return -1, raftgroup.ErrStopped
	}
	select {
	case o := <-ended:
		if o.err != nil {
			return -1, o.err
		}
		return o.start, nil
	case <-ctx.Done():
		return -1, context.Cause(ctx)
	}
}
