package eventloop

import (
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
)

// longPass is how long a pass may take before another runner joins it.
const longPass = time.Millisecond

// Loop runs tasks in passes. The zero value is ready for concurrent use. It needs no Close, because it
// has goroutines only while a task is due or a file descriptor is watched.
type Loop struct {
	// Hung, if set before the first use, gets the name of a task that has blocked for a second without
	// calling Leave.
	Hung func(task string)

	mu     sync.Mutex
	queues [phases]queue
	queued int // tasks in all queues

	// The pass has reached phase, of which it has yet to run left tasks. Tasks that are woken for this
	// phase meanwhile wait for the next pass, so that none can keep a pass from ending.
	phase Phase
	left  int
	// busySince is when the pass began, or when the last runner was added for it.
	busySince time.Time

	active   []*runner // those that neither sleep in the poller nor are detached
	poller   *poller   // nil while nothing is watched
	watchdog watchdog
}

// runner is a goroutine that runs tasks. Loop.mu guards its fields.
type runner struct {
	task  *Task     // the one that it is running, or nil
	since time.Time // when that began
	// stalled is set from the check that finds the task blocked until the task returns.
	stalled bool

	// The runner itself owns the results of its latest poll.
	ready  []event
	notify []func(Events) // for each of ready
}

func (l *Loop) enqueue(t *Task) {
	t.state = queued
	l.queues[t.phase].push(t)
	l.queued++
}

// ensureRunner starts a runner if there is work that no other will do. The caller must hold l.mu.
func (l *Loop) ensureRunner() {
	if len(l.active) == 0 && (l.queued > 0 || l.needsPoll()) {
		l.busySince = time.Time{}
		l.addRunner()
	}
}

func (l *Loop) addRunner() {
	r := new(runner)
	l.active = append(l.active, r)
	go l.run(r)
}

// deactivate reports whether r was active. The caller must hold l.mu.
func (l *Loop) deactivate(r *runner) bool {
	i := slices.Index(l.active, r)
	if i >= 0 {
		l.active = slices.Delete(l.active, i, i+1)
	}
	return i >= 0
}

// detach leaves a runner to its task. The caller must hold l.mu.
func (l *Loop) detach(r *runner) {
	if l.deactivate(r) {
		l.ensureRunner()
	}
}

func (l *Loop) run(r *runner) {
	for t := l.next(r); t != nil; t = l.next(r) {
		t.run()
	}
}

// next ends the runner's task and waits for its next one. It returns nil if the runner is not needed.
func (l *Loop) next(r *runner) *Task {
	l.mu.Lock()
	defer l.mu.Unlock()

	if r.task != nil && !l.endTask(r) {
		return nil
	}

	for {
		if t := l.take(); t != nil {
			l.beginTask(r, t)
			return t
		}

		// The pass is over. Polling between any two passes keeps busy tasks from starving the sockets.
		if l.needsPoll() || l.poller != nil && l.queued > 0 {
			l.poll(r)
		} else if l.queued == 0 {
			l.deactivate(r)
			return nil
		}
		l.beginPass()
	}
}

// beginPass does nothing if another runner has begun one meanwhile.
func (l *Loop) beginPass() {
	if l.phase == phases {
		l.phase = Input
		l.left = l.queues[Input].len()
		l.busySince = time.Time{}
	}
}

// take returns the next task of the pass, or nil at its end.
func (l *Loop) take() *Task {
	for l.left == 0 {
		l.phase = min(l.phase+1, phases)
		if l.phase == phases {
			return nil
		}
		l.left = l.queues[l.phase].len()
	}

	l.left--
	l.queued--
	return l.queues[l.phase].pop()
}

func (l *Loop) beginTask(r *runner, t *Task) {
	t.state = running
	t.runner = r
	r.task = t
	r.since = monotonic.Now()
	l.armWatchdog()

	switch {
	case l.watchdog.blocked[t.name] > 0:
		// What blocks one task may block all of its kind, and the watchdog finds only one per check.
		l.detach(r)
	case l.busySince.IsZero():
		l.busySince = r.since
	case l.queued > 0 && r.since.Sub(l.busySince) > longPass:
		l.busySince = r.since
		if len(l.active) < runtime.GOMAXPROCS(0) {
			l.addRunner()
		}
	}
}

// endTask reports whether the runner goes on. One that was detached does so only if no other is active.
func (l *Loop) endTask(r *runner) bool {
	t := r.task
	l.watchdog.release(r)
	r.task = nil
	t.runner = nil
	if t.state == runningAndWoken {
		l.enqueue(t)
	} else {
		t.state = idle
	}

	if len(l.active) == 0 {
		l.active = append(l.active, r)
		l.busySince = time.Time{}
	}
	return slices.Contains(l.active, r)
}

// queue holds tasks in the order in which they were woken. A task is in at most one queue.
type queue struct {
	first, last *Task
	count       int
}

func (q *queue) len() int { return q.count }

func (q *queue) push(t *Task) {
	q.count++
	if q.count == 1 {
		q.first = t
	} else {
		q.last.next = t
	}
	q.last = t
}

func (q *queue) pop() *Task {
	t := q.first
	q.first = t.next
	t.next = nil
	q.count--
	if q.count == 0 {
		q.last = nil
	}
	return t
}
