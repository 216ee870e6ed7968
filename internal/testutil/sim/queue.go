package sim

import "time"

// event is something that happens at a moment of virtual time.
type event struct {
	at  time.Duration
	seq uint64 // of the events of one moment, in the order in which they were made
	run func()
}

// queue holds the events to come, as a heap: the next one first.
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

// after has run happen when d has passed.
func (w *world) after(d time.Duration, run func()) {
	w.seq++
	w.events.push(event{at: w.now + max(d, 0), seq: w.seq, run: run})
}

// runUntil lets events happen up to a moment, or until done says so; it reports whether done did.
func (w *world) runUntil(end time.Duration, done func() bool) bool {
	for len(w.events) > 0 && w.events[0].at <= end && !w.failed() {
		e := w.events.pop()
		w.now = max(w.now, e.at) // after a leap it is late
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

// every has act happen again and again, at intervals of mean on average, while the phase of safety lasts. 0: never.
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

// wait draws an exponential time.
func (w *world) wait(mean time.Duration) time.Duration {
	return min(time.Duration(w.rng.ExpFloat64()*float64(mean)), 20*mean)
}

// between draws a time from low to high.
func (w *world) between(low, high time.Duration) time.Duration {
	if high <= low {
		return low
	}
	return low + time.Duration(w.rng.Int64N(int64(high-low)))
}

// pace draws how long work of a process waits, most at most: once all is healed nothing is slow.
func (w *world) pace(most time.Duration) time.Duration {
	if w.healed {
		most = min(most, time.Millisecond)
	}
	return w.between(0, most)
}

// chance draws whether something happens that does so perMille times in a thousand.
func (w *world) chance(perMille int) bool { return perMille > 0 && w.rng.IntN(1000) < perMille }
