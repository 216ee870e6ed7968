package sim

import "time"

// event is an action at a point in virtual time.
type event struct {
	at  time.Duration
	seq uint64 // orders simultaneous events by creation
	run func()
}

// queue is a min-heap of future events.
type queue []event

func (q queue) before(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].seq < q[j].seq
}

func (q *queue) push(e event) {
	h := append(*q, e)
	for i := len(h) - 1; i > 0 && h.before(i, (i-1)/2); i = (i - 1) / 2 {
		h[i], h[(i-1)/2] = h[(i-1)/2], h[i]
	}
	*q = h
}

func (q *queue) pop() event {
	h := *q
	first, last := h[0], len(h)-1
	h[0], h[last] = h[last], event{}
	h = h[:last]
	for i, next := 0, 0; ; i = next {
		if next = 2*i + 1; next >= last {
			break
		}
		if next+1 < last && h.before(next+1, next) {
			next++
		}
		if !h.before(next, i) {
			break
		}
		h[i], h[next] = h[next], h[i]
	}
	*q = h
	return first
}

// after schedules run after d.
func (w *world) after(d time.Duration, run func()) {
	w.seq++
	w.events.push(event{at: w.now + max(d, 0), seq: w.seq, run: run})
}

// runUntil runs events up to end, or until done returns true. It reports whether done did.
func (w *world) runUntil(end time.Duration, done func() bool) bool {
	for len(w.events) > 0 && w.events[0].at <= end && !w.failed() {
		e := w.events.pop()
		w.now = max(w.now, e.at) // events are overdue after a leap
		w.trace.steps++
		e.run()
		w.calls.settle()
		if done() {
			return true
		}
	}
	w.now = max(w.now, end)
	return false
}

// every runs act at random intervals with the given mean during the safety phase. A mean of 0 means
// never.
func (w *world) every(mean time.Duration, act func()) {
	if mean <= 0 {
		return
	}
	w.after(w.wait(mean), func() {
		if w.healed {
			return
		}
		act()
		w.every(mean, act)
	})
}

// wait draws an exponentially distributed duration.
func (w *world) wait(mean time.Duration) time.Duration {
	return min(time.Duration(w.rng.ExpFloat64()*float64(mean)), 20*mean)
}

// between draws a duration from low to high.
func (w *world) between(low, high time.Duration) time.Duration {
	if high <= low {
		return low
	}
	return low + time.Duration(w.rng.Int64N(int64(high-low)))
}

// pace draws a scheduling delay of at most most. After healing, nothing is slow.
func (w *world) pace(most time.Duration) time.Duration {
	if w.healed {
		most = min(most, time.Millisecond)
	}
	return w.between(0, most)
}

// chance returns true with a probability of perMille in 1,000.
func (w *world) chance(perMille int) bool { return perMille > 0 && w.rng.IntN(1000) < perMille }
