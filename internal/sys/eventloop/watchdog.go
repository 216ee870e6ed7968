package eventloop

import (
	"maps"
	"slices"
	"time"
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
	timer   *time.Timer
	armed   bool
	stalled []stall // the tasks that have neither returned nor been reported
	stalls  map[string]int64
}

// stall is a run of a task that the watchdog has detached.
type stall struct {
	runner *runner
	since  time.Time // tells this run from the runner's later ones
	checks int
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
		w.timer = time.AfterFunc(checkInterval, l.check)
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

	for i := range w.stalled {
		w.stalled[i].checks++
	}
	w.stalled = slices.DeleteFunc(w.stalled, func(s stall) bool {
		ended := s.runner.task == nil || s.runner.since != s.since
		if !ended && s.checks == hungChecks {
			hung = append(hung, s.runner.task.name)
		}
		return ended || s.checks == hungChecks
	})

	for _, r := range slices.Clone(l.active) {
		if r.task != nil && time.Since(r.since) >= stallTime {
			w.stalls[r.task.name]++
			w.stalled = append(w.stalled, stall{runner: r, since: r.since})
			l.detach(r)
		}
	}

	w.armed = false
	if len(w.stalled)+len(l.active) > 0 {
		l.armWatchdog()
	}
	return hung
}
