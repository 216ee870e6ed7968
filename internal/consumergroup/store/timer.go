package store

import "container/heap"

// Timer calls Expired once when it is due. It must not be copied while it is set.
type Timer struct {
	Expired func(now Time)
	due     Time
	// at is the timer's heap key. Most timers are postponed repeatedly, which updates only due; the
	// heap is fixed when at is reached.
	at        Time
	heapIndex int // 1-based position in the heap; 0 if not set
}

// IsSet reports whether the timer is running.
func (x *Timer) IsSet() bool { return x.heapIndex != 0 }

// SetTimer starts a timer, or changes when it is due.
func (s *Store) SetTimer(x *Timer, due Time) {
	x.due = due
	switch {
	case x.heapIndex == 0:
		x.at = due
		heap.Push(&s.timers, x)
	case due < x.at:
		x.at = due
		heap.Fix(&s.timers, x.heapIndex-1)
	}
}

// StopTimer stops a timer if it is running.
func (s *Store) StopTimer(x *Timer) {
	if x.heapIndex != 0 {
		heap.Remove(&s.timers, x.heapIndex-1)
	}
}

// Deadline returns the latest time at which Advance must be called, or 0 if no timer is set.
func (s *Store) Deadline() Time {
	if len(s.timers) == 0 {
		return 0
	}
	return s.timers[0].at
}

// Advance fires the session and rebalance timeouts that are due. A callback must not set a timer
// that is already due.
func (s *Store) Advance(now Time) {
	for len(s.timers) > 0 && s.timers[0].at <= now {
		x := s.timers[0]
		if x.due > now {
			x.at = x.due
			heap.Fix(&s.timers, 0)
			continue
		}
		heap.Pop(&s.timers)
		x.Expired(now)
	}
}

// timers is a min-heap ordered by Timer.at.
type timers []*Timer

// The methods of heap.Interface.

func (t timers) Len() int           { return len(t) }
func (t timers) Less(i, j int) bool { return t[i].at < t[j].at }
func (t timers) Swap(i, j int) {
	t[i], t[j] = t[j], t[i]
	t[i].heapIndex, t[j].heapIndex = i+1, j+1
}

func (t *timers) Push(x any) {
	*t = append(*t, x.(*Timer))
	x.(*Timer).heapIndex = len(*t)
}

func (t *timers) Pop() any {
	last := len(*t) - 1
	x := (*t)[last]
	(*t)[last], x.heapIndex = nil, 0
	*t = (*t)[:last]
	return x
}
