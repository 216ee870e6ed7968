package sim

import "time"

const (
	// restMax is how long clients wait at most for a rest to begin, restStep is how often it is looked whether it can.
	restMax  = 3 * time.Second
	restStep = 100 * time.Millisecond
)

// rest has all clients begin nothing until all that they have begun is answered, and then lets so much time pass in which
// nothing runs that all producers have been idle for long enough to be forgotten, also by a leader that knows only from its
// log how long. Nothing may be on its way then: what is sent again so late may be stored again.
func (w *world) rest() {
	if !w.resting {
		w.resting = true
		w.tryRest(restMax, false)
	}
}

// tryRest begins the rest when twice in a row nothing was on its way.
func (w *world) tryRest(left time.Duration, quiet bool) {
	switch still := w.still(); {
	case w.healed || left <= 0:
		w.resting = false
	case quiet && still:
		w.resting = false
		by := w.between(80*time.Second, 160*time.Second)
		w.trace.add(w.now, "all rests for %v", by)
		w.now += by
		w.leapt += by
		for i := range w.events { // what was planned comes as it was, only later
			w.events[i].at += by
		}
		if w.swarm.Depose > 0 && w.chance(800) {
			w.depose(w.partitions[w.rng.IntN(len(w.partitions))])
		}
	default:
		w.after(restStep, func() { w.tryRest(left-restStep, still) })
	}
}

// still reports whether no request is on its way, as far as a client or a process knows.
func (w *world) still() bool {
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
