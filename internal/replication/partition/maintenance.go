package partition

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// The tasks that EvictIdle and ApplyCompaction schedule.
const (
	taskEvictProducers raftgroup.MaintenanceTask = 1 << 7
	taskCompact        raftgroup.MaintenanceTask = 1 << 6
)

// taskArgs holds the arguments of scheduled maintenance tasks.
type taskArgs struct {
	mu sync.Mutex
	// idle and most are the arguments of the latest EvictIdle.
	idle time.Duration
	most int
	// retention and compaction are from the latest ApplyRetention and ApplyCompaction, until they
	// are used.
	retention  retentionCheck
	compaction *compactionCheck
}

// ScheduleMaintenance runs tasks soon on the loop goroutine. It does not block.
func (p *Replica) ScheduleMaintenance(tasks raftgroup.MaintenanceTask) {
	if p.loop == nil {
		return
	}
	if !p.loop.SnapshotsFailed() { // spare the idle replicas a turn
		tasks &^= raftgroup.TaskRetrySnapshots
	}
	if tasks&raftgroup.TaskErase != 0 && p.obsoleteBefore() <= p.log.ActiveOffset() {
		tasks &^= raftgroup.TaskErase
	}
	p.tasks.Add(tasks, func() bool { return p.loop.Post(p.runMaintenance) })
}

// ApplyConfig replaces the settings before any batch that is submitted later. It calls newest on
// the loop goroutine, so the latest settings win whatever the order of calls. It does not block.
func (p *Replica) ApplyConfig(newest func() *Settings) {
	p.mu.Lock()
	p.settings = newest()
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
// records that are expired by the partition's own settings and clock, but never above limit. The
// caller derives limit from a LogExtent. It may read the compacted prefix, and does not wait for
// the result.
func (p *Replica) ApplyRetention(limit batch.Offset) {
	check := retentionCheck{limit: limit}
	if e, leads := p.Extent(); leads && e.files > 0 {
		settings := p.latestSettings()
		byTime := Settings{Retention: settings.Retention, RetentionBytes: -1, Compaction: settings.Compaction}
		check.retention, check.expired = settings.Retention, e.ExpiredBefore(&byTime, p.clock.Now())
	}
	p.args.mu.Lock()
	p.args.retention = check
	p.args.mu.Unlock()
	p.ScheduleMaintenance(raftgroup.TaskRetention)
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
		check := p.args.retention
		p.args.retention = retentionCheck{}
		p.args.mu.Unlock()
		p.sm.checkRetention(now, check)
		p.sm.raft.RequestSweep()
		p.mu.Lock()
		p.appendTimes = p.sm.appendTimes
		p.mu.Unlock()
	}
	if tasks&(raftgroup.TaskExpireProducers|raftgroup.TaskRetention) != 0 {
		p.sm.maintainKeys(now)
	}
	if tasks&taskCompact != 0 {
		p.args.mu.Lock()
		check := p.args.compaction
		p.args.compaction = nil
		p.args.mu.Unlock()
		if check != nil {
			p.sm.checkCompaction(now, *check)
		}
	}
	if tasks&raftgroup.TaskErase != 0 {
		p.sm.raft.RequestRoll()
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
