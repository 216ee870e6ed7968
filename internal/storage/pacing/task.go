package pacing

import (
	"context"
	"runtime"
	"sync"
	"time"
)

const (
	// restPerWork limits the rests of a Task, as a multiple of the time that it has worked.
	restPerWork = 2
	// workMin is the least work between two pauses, so that a Task may call Step for every record.
	workMin = 500 * time.Microsecond
	// restMax limits one rest, so that a Task soon notices a disk that has become nearly full.
	restMax = 100 * time.Millisecond

	// limitWaitMin is the shortest wait for a Limit, because waking an idle process takes more CPU
	// time than a small read. limitBurst is for how long an unused rate adds up.
	limitWaitMin = 20 * time.Millisecond
	limitBurst   = 50 * time.Millisecond
)

// Task is a piece of background work, such as a pass of the cleaner. It is not safe for concurrent
// use, and needs no closing.
type Task struct {
	pacer     *Pacer
	ctx       context.Context
	resumedAt time.Time
	mayRest   time.Duration // for the work so far
}

// Start returns the Task of work that begins now, and that ends early with ctx.
func (p *Pacer) Start(ctx context.Context) *Task {
	return &Task{pacer: p, ctx: ctx, resumedAt: p.cfg.Now()}
}

// Step ends a step, which should be the work on about StepBytes or less. It rests while small syncs
// are slow, for at most 100 ms. Its only error is that of the Task's context.
func (t *Task) Step() error { return t.pause(t.pacer.cfg.Now(), 0) }

// StepWithin is Step for work that has an upper limit. It also waits until bytes, and those of the
// other Tasks that share limit, are within rate, which is in bytes per second and must be positive.
func (t *Task) StepWithin(limit *Limit, bytes, rate int64) error {
	now := t.pacer.cfg.Now()
	return t.pause(now, limit.charge(now, bytes, rate))
}

// pause rests as long as is due, and at least for the given time.
func (t *Task) pause(now time.Time, least time.Duration) error {
	worked := now.Sub(t.resumedAt)
	if worked < workMin && least == 0 {
		return t.ctx.Err()
	}

	t.mayRest = min(t.mayRest+restPerWork*worked, restMax)
	rest := t.pacer.takeRest(now, t.mayRest)
	t.mayRest -= rest

	if wait := max(rest, least); wait > 0 {
		select {
		case <-t.ctx.Done():
		case <-t.pacer.cfg.After(wait):
		}
	} else {
		runtime.Gosched() // requests must not wait until the scheduler preempts the work
	}

	t.resumedAt = t.pacer.cfg.Now()
	return t.ctx.Err()
}

// Limit keeps Tasks within a rate that an operator has set. The zero value is ready to use, and it
// is safe for concurrent use.
type Limit struct {
	mu        sync.Mutex
	paidUntil time.Time // when the rate allows the bytes so far
}

// charge counts bytes, and returns how long their Task must wait.
func (l *Limit) charge(now time.Time, bytes, rate int64) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if earliest := now.Add(-limitBurst); l.paidUntil.Before(earliest) {
		l.paidUntil = earliest
	}
	l.paidUntil = l.paidUntil.Add(time.Duration(float64(bytes) / float64(rate) * float64(time.Second)))

	if wait := l.paidUntil.Sub(now); wait >= limitWaitMin {
		return wait
	}
	return 0
}
