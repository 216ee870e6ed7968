package txnrules

import "container/heap"

// Deadline returns the time at which Advance must be called next, or 0 if no timer is set.
func (m *Machine) Deadline() Time {
	if len(m.timers) == 0 {
		return m.pause.deadline
	}
	return earlier(m.pause.deadline, m.timers[0].due)
}

// Advance does the work that is due: timeouts of transactions, requests and pauses, retries of
// markers, and records of the transactions' ages.
func (m *Machine) Advance(now Time) {
	isDue := func(t Time) bool { return t != 0 && t <= now }
	if isDue(m.pause.deadline) {
		m.endPause(now)
	}

	for len(m.timers) > 0 && isDue(m.timers[0].due) {
		e := m.timers[0]

		// All requests wait equally long, so the oldest one is due first.
		for len(e.waiting) > 0 && isDue(e.waiting[0].deadline) {
			e.waiting[0].fail()
			e.waiting[0] = nil
			e.waiting = e.waiting[1:]
			m.waiting--
		}

		if e.lacksMarkers() && isDue(e.last.delivery.retryDue) {
			m.retryMarkers(e)
		}

		// A commit may be waiting for a pause, and must learn of the timeout.
		if e.canTimeOut() && isDue(e.ongoing.deadline) {
			m.timeOut(now, e)
			m.wake(now, e)
		}

		if e.canTimeOut() && isDue(e.ongoing.ageDue) {
			m.recordAge(now, e)
		}

		m.schedule(e)
	}
}

// schedule sets the one timer of e to the earliest of its deadlines.
func (m *Machine) schedule(e *entry) {
	// No transaction times out while markers are missing, so the first two cases exclude each
	// other.
	e.due = 0
	if e.canTimeOut() {
		e.due = min(e.ongoing.deadline, e.ongoing.ageDue)
	}
	if e.lacksMarkers() {
		e.due = e.last.delivery.retryDue
	}
	if len(e.waiting) > 0 {
		e.due = earlier(e.due, e.waiting[0].deadline)
	}

	switch {
	case e.due != 0 && e.heapIndex == 0:
		heap.Push(&m.timers, e)
	case e.due != 0:
		heap.Fix(&m.timers, e.heapIndex-1)
	case e.heapIndex != 0:
		heap.Remove(&m.timers, e.heapIndex-1)
	}
}

// earlier returns the earlier of two deadlines, of which 0 means none.
func earlier(a, b Time) Time {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// timers is a min-heap ordered by entry.due.
type timers []*entry

// The methods of heap.Interface.

func (t timers) Len() int           { return len(t) }
func (t timers) Less(i, j int) bool { return t[i].due < t[j].due }
func (t timers) Swap(i, j int) {
	t[i], t[j] = t[j], t[i]
	t[i].heapIndex, t[j].heapIndex = i+1, j+1
}

func (t *timers) Push(x any) {
	*t = append(*t, x.(*entry))
	x.(*entry).heapIndex = len(*t)
}

func (t *timers) Pop() any {
	last := len(*t) - 1
	e := (*t)[last]
	(*t)[last] = nil
	e.heapIndex = 0
	*t = (*t)[:last]
	return e
}
