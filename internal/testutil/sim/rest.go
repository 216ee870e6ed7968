package sim

import "time"

const (
	// restMax is how long clients wait for a rest to begin. restStep is the interval between
	// checks.
	restMax  = 3 * time.Second
	restStep = 100 * time.Millisecond
)

// rest pauses the clients until all their requests have completed, and then skips enough time for
// every producer to expire, even on a leader that knows idle times only from its log. Nothing may
// be in flight then, because such a late retry may be stored twice.
func (w *world) rest() {
	if !w.resting {
		w.resting = true
		w.tryRest(restMax, false)
	}
}

// tryRest skips the time once two consecutive checks find nothing in flight.
func (w *world) tryRest(left time.Duration, quiet bool) {
	switch still := w.quiescent(); {
	case w.healed || left <= 0:
		w.resting = false
	case quiet && still:
		w.resting = false
		by := w.between(80*time.Second, 160*time.Second)
		w.trace.add(w.now, "clients rest for %v", by)
		w.now += by
		w.skipped += by
		for i := range w.events { // shift the scheduled events
			w.events[i].at += by
		}
		if w.swarm.Depose > 0 && w.chance(800) {
			w.depose(w.partitions[w.rng.IntN(len(w.partitions))])
		}
	default:
		w.after(restStep, func() { w.tryRest(left-restStep, still) })
	}
}

// quiescent reports whether no client or process knows of a request in flight.
func (w *world) quiescent() bool {
	if !w.idle() {
		return false
	}
	for _, n := range w.nodes {
		if p := n.process; p != nil && (p.frozen || len(p.backlogs) > 0 || p.waiting > 0) {
			return false
		}
	}
	return true
}
