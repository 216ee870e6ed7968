package node

import "sync"

// backgroundWorkers is the number of concurrent background jobs. They read and write whole files,
// in parallel with the flushers.
const backgroundWorkers = 4

// workerPool runs jobs that no request waits for: writing snapshots and removing the files of
// deleted topics. The callers limit the queue: a replica has at most two jobs, and removal has one.
type workerPool struct {
	mu     sync.Mutex
	wakeup sync.Cond // a job was added, or the pool was closed
	jobs   []func()
	closed bool
	done   sync.WaitGroup
}

func (b *workerPool) start() {
	b.wakeup.L = &b.mu
	for range backgroundWorkers {
		b.done.Go(b.run)
	}
}

// add queues a job; jobs start in FIFO order. It does not block, and does nothing after close.
func (b *workerPool) add(job func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.jobs = append(b.jobs, job)
	b.wakeup.Signal()
}

func (b *workerPool) run() {
	for {
		b.mu.Lock()
		for len(b.jobs) == 0 && !b.closed {
			b.wakeup.Wait()
		}
		if b.closed {
			b.mu.Unlock()
			return
		}
		job := b.jobs[0]
		b.jobs[0] = nil
		b.jobs = b.jobs[1:]
		b.mu.Unlock()
		job()
	}
}

// close waits for running jobs and drops queued ones. The next start finds the unfinished work
// again.
func (b *workerPool) close() {
	b.mu.Lock()
	b.closed, b.jobs = true, nil
	b.wakeup.Broadcast()
	b.mu.Unlock()
	b.done.Wait()
}
