// Package workqueue runs background work. A Queue limits how many jobs run at once, and Repeat runs
// one task periodically, or sooner after a Signal.
//
// Invariants:
//
//  1. Neither Add nor Signal blocks, so a replica's loop may call them.
//  2. The jobs of a Queue start in the order in which they were added.
package workqueue

import (
	"context"
	"sync"
	"time"
)

// Queue runs jobs in FIFO order, at most Limit at a time. It has no goroutine while it is idle.
// Its callers limit its length.
type Queue struct {
	Limit int // at least 1; set before the first Add

	mu      sync.Mutex
	waiting []func()
	running int
	closed  bool
	workers sync.WaitGroup
}

// Add has job run exactly once, unless Close comes first. It does not block.
func (q *Queue) Add(job func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return
	}
	if q.running == q.Limit {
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

// Wait returns when all jobs have run. None may be added meanwhile.
func (q *Queue) Wait() { q.workers.Wait() }

// Close drops the waiting jobs and all later ones, and waits for the running ones.
func (q *Queue) Close() {
	q.mu.Lock()
	q.closed, q.waiting = true, nil
	q.mu.Unlock()
	q.Wait()
}

// next returns the oldest waiting job, or nil if the calling goroutine is to end.
func (q *Queue) next() (job func()) {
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

// Signal wakes the reader of a channel with capacity 1. It does not block.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Repeat runs a task at each interval, and whenever trigger is signaled, until ctx ends.
// trigger may be nil.
func Repeat(ctx context.Context, interval time.Duration, trigger <-chan struct{}, task func()) {
	ticker := time.NewTicker(interval) //nolint:forbidigo // only shells repeat tasks
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-trigger:
		}
		task()
	}
}
