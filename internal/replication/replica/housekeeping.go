package replica

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// agenda collects the chores of a replica until its loop gets to them, so that no more than one task is in the mailbox for
// all of them, however often they are asked for.
type TaskQueue struct {
	mu    sync.Mutex
	tasks MaintenanceTask
	// Of the newest EvictIdle.
	idle time.Duration
	most int
	// retentionLimit is the limit of the newest ApplyRetention, until it is used.
	retentionLimit batch.Offset
}

// relieve is the chore of EvictIdle.
const taskEvictProducers MaintenanceTask = 1 << 7

// add adds chores, and posts the task that does them unless it is posted already.
func (a *TaskQueue) Add(tasks MaintenanceTask, post func() bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.tasks == 0 && tasks != 0 && !post() {
		return
	}
	a.tasks |= tasks
}

// take returns the chores and clears the agenda.
func (a *TaskQueue) Take() MaintenanceTask {
	a.mu.Lock()
	defer a.mu.Unlock()
	tasks := a.tasks
	a.tasks = 0
	return tasks
}

// Housekeep has the chores done soon, in the partition's own goroutine. It does not wait.
func (p *Replica) ScheduleMaintenance(tasks MaintenanceTask) {
	if p.loop != nil {
		p.tasks.Add(tasks, func() bool { return p.loop.box.post(p.runMaintenance) })
	}
}

// Obey has the partition obey other settings soon, before any batch that is submitted later. They are what newest returns in the
// partition's own goroutine: so the newest count, whoever called last. It does not wait.
func (p *Replica) ApplyConfig(newest func() *Settings) {
	if p.loop != nil {
		p.loop.box.post(func(time.Time) { p.sm.applyConfig(newest()) })
	}
}

// EvictIdle has up to most producers forgotten soon, least recently used first, of those that have been idle for as
// long as idle, and at least for ProducerEvictionMinAge. It does not wait. Of two calls that come close together the
// second may count for both.
func (p *Replica) EvictIdle(idle time.Duration, most int) {
	p.tasks.mu.Lock()
	p.tasks.idle, p.tasks.most = idle, most
	p.tasks.mu.Unlock()
	p.ScheduleMaintenance(taskEvictProducers)
}

// ApplyRetention is Housekeep(Retain), and also moves the log start past the segments that are
// expired by the partition's own settings and clock, but never above limit. The caller derives
// limit from a LogExtent. It does not wait.
func (p *Replica) ApplyRetention(limit batch.Offset) {
	p.tasks.mu.Lock()
	p.tasks.retentionLimit = limit
	p.tasks.mu.Unlock()
	p.ScheduleMaintenance(TaskRetention)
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
	if tasks&TaskExpireProducers != 0 {
		p.sm.expire(now)
	}
	if tasks&taskEvictProducers != 0 {
		p.tasks.mu.Lock()
		idle, most := p.tasks.idle, p.tasks.most
		p.tasks.mu.Unlock()
		p.sm.evict(now, idle, most)
	}
	if tasks&TaskRetention != 0 {
		p.tasks.mu.Lock()
		limit := p.tasks.retentionLimit
		p.tasks.retentionLimit = 0
		p.tasks.mu.Unlock()
		p.sm.applyRetention(now, limit)
		p.sm.sweepRequested = true
	}
	if tasks&TaskRetrySnapshots != 0 {
		p.loop.snapshots.retry()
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
	posted := p.loop.box.post(func(time.Time) {
		p.sm.deleteRecords(deletion{
			before:   before,
			done:     func(start batch.Offset, err error) { ended <- outcome{start, err} },
			canceled: func() bool { return ctx.Err() != nil },
		})
	})
	if !posted {
		return -1, ErrStopped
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
