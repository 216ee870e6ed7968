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
func (r *Replica) ScheduleMaintenance(tasks raftgroup.MaintenanceTask) {
	if r.loop == nil {
		return
	}
	if !r.loop.SnapshotsFailed() { // spare the idle replicas a turn
		tasks &^= raftgroup.TaskRetrySnapshots
	}
	if tasks&raftgroup.TaskErase != 0 && r.obsoleteBefore() <= r.log.ActiveOffset() {
		tasks &^= raftgroup.TaskErase
	}
	r.tasks.Add(tasks, func() bool { return r.loop.Post(r.runMaintenance) })
}

// ApplyConfig replaces the settings before any batch that is submitted later. It calls newest on
// the loop goroutine, so the latest settings win whatever the order of calls. It does not block.
func (r *Replica) ApplyConfig(newest func() *Settings) {
	r.mu.Lock()
	r.settings = newest()
	if r.loop != nil {
		r.sm.newest.Store(r.settings)
	}
	r.mu.Unlock()
	if r.loop != nil {
		r.loop.Post(func(time.Time) { r.sm.applyConfig(newest()) })
	}
}

// EvictIdle schedules the eviction of up to most producers, least recently used first, among those
// that have been idle for both idle and ProducerEvictionMinAge. It does not block. Of two calls
// close together, the second may replace the first.
func (r *Replica) EvictIdle(idle time.Duration, most int) {
	r.args.mu.Lock()
	r.args.idle, r.args.most = idle, most
	r.args.mu.Unlock()
	r.ScheduleMaintenance(taskEvictProducers)
}

// ApplyRetention schedules raftgroup.TaskRetention, and also advances the log start offset past the
// records that are expired by the partition's own settings and clock, but never above limit. The
// caller derives limit from a LogExtent. It may read the compacted prefix, and does not wait for
// the result.
func (r *Replica) ApplyRetention(limit batch.Offset) {
	check := retentionCheck{limit: limit}
	if e, leads := r.Extent(); leads && e.files > 0 {
		settings := r.latestSettings()
		byTime := Settings{Retention: settings.Retention, RetentionBytes: -1, Compaction: settings.Compaction}
		check.retention, check.expired = settings.Retention, e.ExpiredBefore(&byTime, r.clock.Now())
	}
	r.args.mu.Lock()
	r.args.retention = check
	r.args.mu.Unlock()
	r.ScheduleMaintenance(raftgroup.TaskRetention)
}

// runMaintenance runs the scheduled tasks on the loop goroutine.
func (r *Replica) runMaintenance(now time.Time) {
	tasks := r.tasks.Take()
	if tasks&raftgroup.TaskExpireProducers != 0 {
		r.sm.expire(now)
	}
	if tasks&taskEvictProducers != 0 {
		r.args.mu.Lock()
		idle, most := r.args.idle, r.args.most
		r.args.mu.Unlock()
		r.sm.evict(now, idle, most)
	}
	if tasks&raftgroup.TaskRetention != 0 {
		r.args.mu.Lock()
		check := r.args.retention
		r.args.retention = retentionCheck{}
		r.args.mu.Unlock()
		r.sm.checkRetention(now, check)
		r.sm.raft.RequestSweep()
	}
	if tasks&(raftgroup.TaskExpireProducers|raftgroup.TaskRetention) != 0 {
		r.sm.keys.Maintain(now)
	}
	if tasks&taskCompact != 0 {
		r.args.mu.Lock()
		check := r.args.compaction
		r.args.compaction = nil
		r.args.mu.Unlock()
		if check != nil {
			r.sm.checkCompaction(now, *check)
		}
	}
	if tasks&raftgroup.TaskErase != 0 {
		r.sm.raft.RequestRoll()
	}
	if tasks&raftgroup.TaskRetrySnapshots != 0 {
		r.loop.RetrySnapshots()
	}
}

// DeleteRecords advances the log start offset to before, or to the high watermark if before is -1.
// It returns the log start offset once that is durable; the offset never moves back. It returns
// ErrOutOfRange if before is above the high watermark. After raftgroup.ErrStopped or the context's
// error, the offset may still advance.
func (r *Replica) DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error) {
	return r.DeleteMirrored(ctx, before, nil)
}

// DeleteMirrored is DeleteRecords for a mirror's copier. It fails with raftgroup.ErrNotLeader if
// fence is not nil and returns false.
func (r *Replica) DeleteMirrored(ctx context.Context, before batch.Offset, fence Fence) (batch.Offset, error) {
	if r.loop == nil {
		return -1, r.offline()
	}
	type outcome struct {
		start batch.Offset
		err   error
	}
	ended := make(chan outcome, 1)
	posted := r.loop.Post(func(time.Time) {
		r.sm.deleteRecords(deletion{
			before:   before,
			fence:    fence,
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
