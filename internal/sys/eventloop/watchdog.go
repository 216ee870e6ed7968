package eventloop

import (
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
)

const (
	// checkInterval is the time between the watchdog's checks while tasks run. Each wakes a thread.
	checkInterval = 20 * time.Millisecond
	// A task that has run for stallTime at a check has stalled the loop.
	stallTime = 5 * time.Millisecond
	// hungChecks is a second of checks. They are counted, so that a pause of the process is no hang.
	hungChecks = 50
)

// watchdog takes the loop away from tasks that block. Loop.mu guards its fields.
type watchdog struct {
	timer *time.Timer
	armed bool
	// unreported has the stalled runners for which Hung was not called, and how many checks they have seen.
	unreported map[*runner]int
	// By the name of the task: the stalled runners, and all that ever were.
	blocked, stalls map[string]int64
}

// release notes that the runner's task has returned.
func (w *watchdog) release(r *runner) {
	if r.stalled {
		r.stalled = false
		w.blocked[r.task.name]--
		delete(w.unreported, r)
	}
}

// Stalls returns how often the watchdog has had to take the loop away from the tasks of each name.
func (l *Loop) Stalls() map[string]int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.watchdog.stalls)
}

// armWatchdog schedules a check unless one is due. The timer is not stopped when the task returns,
// which would cost more than the check. The caller must hold l.mu.
func (l *Loop) armWatchdog() {
	w := &l.watchdog
	switch {
	case w.armed:
	case w.timer == nil:
		w.timer = time.AfterFunc(checkInterval, l.check) //nolint:forbidigo // the simulator uses no Loop
		w.unreported = map[*runner]int{}
		w.blocked = map[string]int64{}
		w.stalls = map[string]int64{}
	default:
		w.timer.Reset(checkInterval)
	}
	w.armed = true
}

func (l *Loop) check() {
	for _, name := range l.detachStalled() {
		if l.Hung != nil {
			l.Hung(name)
		}
	}
}

// detachStalled is one check. It returns the names of the tasks that have become hung.
func (l *Loop) detachStalled() (hung []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &l.watchdog

	for r := range w.unreported {
		w.unreported[r]++
		if w.unreported[r] == hungChecks {
			hung = append(hung, r.task.name)
			delete(w.unreported, r)
		}
	}

	for _, r := range slices.Clone(l.active) {
		if r.task != nil && monotonic.Since(r.since) >= stallTime {
			w.stalls[r.task.name]++
			w.blocked[r.task.name]++
			w.unreported[r] = 0
			r.stalled = true
			l.detach(r)
		}
	}

	w.armed = false
	if len(w.unreported)+len(l.active) > 0 {
		l.armWatchdog()
	}
	return hung
}
