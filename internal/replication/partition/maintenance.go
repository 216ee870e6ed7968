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

// ScheduleMaintenance runs tasks soon on the loop goroutine. It does not block.
func (p *Replica) ScheduleMaintenance(tasks raftgroup.MaintenanceTask) {
	if p.loop == nil {
		return
	}
	if !p.loop.SnapshotsFailed() { // spare the idle replicas a turn
		tasks &^= raftgroup.TaskRetrySnapshots
	}
	p.tasks.Add(tasks, func() bool { return p.loop.Post(p.runMaintenance) })
}

// ApplyConfig replaces the settings before any batch that is submitted later. It calls newest on
// the loop goroutine, so the latest settings win whatever the order of calls. It does not block.
func (p *Replica) ApplyConfig(newest func() *Settings) {
	p.mu.Lock()
	p.compression = newest().Compression
	p.mu.Unlock()
	if p.loop != nil {
		p.loop.Post(func(time.Time) { p.sm.applyConfig(newest()) })
	}
}

// EvictIdle schedules the eviction of up to most producers, least recently used first, among those
// that have been idle for both idle and ProducerEvictionMinAge. It does not block. Of two calls
// close together, the second may replace the first.
func (p *Replica) EvictIdle(idle time.Duration, most int) {
	p.args.mu.Lock()
	p.args.idle, p.args.most = idle, most
	p.args.mu.Unlock()
	p.ScheduleMaintenance(taskEvictProducers)
}

// ApplyRetention schedules raftgroup.TaskRetention, and also advances the log start offset past the
// segments that are expired by the partition's own settings and clock, but never above limit. The
// caller derives limit from a LogExtent. It does not block.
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
	p.mu.Lock()
	times := p.appendTimes
	p.mu.Unlock()
	segments := p.log.Segments()
	times.fill(p.clock.Now(), segments)
	return LogExtent{segments: segments, high: status.HighWatermark}, true
}

// ExpiredBefore returns the offset below which a replica with these settings and this wall clock
// considers the committed records expired.
func (e LogExtent) ExpiredBefore(s *Settings, now time.Time) batch.Offset {
	return min(s.expiredBefore(now.UnixMilli(), e.segments), e.high)
}

// runMaintenance runs the scheduled tasks on the loop goroutine.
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
		p.mu.Lock()
		p.appendTimes = p.sm.appendTimes
		p.mu.Unlock()
	}
	if tasks&raftgroup.TaskRetrySnapshots != 0 {
		p.loop.RetrySnapshots()
	}
}

// DeleteRecords advances the log start offset to before, or to the high watermark if before is -1.
// It returns the log start offset once that is durable; the offset never moves back. It returns
// ErrOutOfRange if before is above the high watermark. After raftgroup.ErrStopped or the context's
// error, the offset may still advance.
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
