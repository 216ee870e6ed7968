package node

import "sync"

// jobQueue runs jobs in FIFO order, at most limit at a time. It has no goroutine while it is idle.
// Its callers limit its length.
type jobQueue struct {
	limit int

	mu      sync.Mutex
	waiting []func()
	running int
	workers sync.WaitGroup
}

// add has job run exactly once. It does not block.
func (q *jobQueue) add(job func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.running == q.limit {
		q.waiting = append(q.waiting, job)
		return
	}
	q.running++
	q.workers.Go(func() {
		for ; job != nil; job = q.next() {
			job()
		}
	})
}

// wait returns when all jobs have run. None may be added meanwhile.
func (q *jobQueue) wait() { q.workers.Wait() }

// next returns the oldest waiting job, or nil if the calling goroutine is to end.
func (q *jobQueue) next() (job func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		q.running--
		return nil
	}
	job, q.waiting[0] = q.waiting[0], nil
	q.waiting = q.waiting[1:]
	return job
}
