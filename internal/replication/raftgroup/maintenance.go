package raftgroup

import "sync"

// MaintenanceTask is a bit set of the periodic tasks that a node schedules on its replicas. A state
// machine ignores the tasks that do not apply to it, and may use the highest bit for its own.
type MaintenanceTask uint8

const (
	// TaskExpireProducers expires idle producers (producer.id.expiration.check.interval.ms).
	TaskExpireProducers MaintenanceTask = 1 << iota
	// TaskRetention rolls the active segment by age and deletes the segments below the log start
	// offset (log.retention.check.interval.ms). It does not advance the log start offset.
	TaskRetention
	// TaskRetrySnapshots retries failed snapshot writes and segment deletions.
	TaskRetrySnapshots
	// TaskErase rolls the active segment if it holds deleted data (log.erase.interval.ms).
	TaskErase
)

// TaskQueue collects maintenance tasks until the loop runs them, so that they take at most one
// mailbox slot however often they are scheduled. The zero value is ready for concurrent use.
type TaskQueue struct {
	mu    sync.Mutex
	tasks MaintenanceTask
}

// Add adds tasks. If the queue was empty it calls post, which must arrange for a call of Take. If
// post returns false, the tasks are dropped.
func (q *TaskQueue) Add(tasks MaintenanceTask, post func() bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.tasks == 0 && tasks != 0 && !post() {
		return
	}
	q.tasks |= tasks
}

// Take empties the queue and returns its tasks.
func (q *TaskQueue) Take() MaintenanceTask {
	q.mu.Lock()
	defer q.mu.Unlock()
	tasks := q.tasks
	q.tasks = 0
	return tasks
}
