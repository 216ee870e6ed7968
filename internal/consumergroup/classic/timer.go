package classic

import "container/heap"

// timer calls expired once when it is due.
type timer struct {
	expired func(now Time)
	due     Time
	// at is the timer's heap key. Most timers are postponed repeatedly, which updates only due; the
	// heap is fixed when at is reached.
	at        Time
	heapIndex int // 1-based position in the heap; 0 if not set
}

// timers is a min-heap ordered by timer.at.
type timers []*timer

func (t *timers) set(x *timer, due Time) {
	x.due = due
	switch {
	case x.heapIndex == 0:
		x.at = due
		heap.Push(t, x)
	case due < x.at:
		x.at = due
		heap.Fix(t, x.heapIndex-1)
	}
}

func (t *timers) stop(x *timer) {
	if x.heapIndex != 0 {
		heap.Remove(t, x.heapIndex-1)
	}
}

// advance fires the timers that are due. A callback must not set a timer that is already due.
func (t *timers) advance(now Time) {
	for len(*t) > 0 && (*t)[0].at <= now {
		x := (*t)[0]
		if x.due > now {
			x.at = x.due
			heap.Fix(t, 0)
			continue
		}
		heap.Pop(t)
		x.expired(now)
	}
}

// The methods of heap.Interface.

func (t timers) Len() int           { return len(t) }
func (t timers) Less(i, j int) bool { return t[i].at < t[j].at }
func (t timers) Swap(i, j int) {
	t[i], t[j] = t[j], t[i]
	t[i].heapIndex, t[j].heapIndex = i+1, j+1
}

func (t *timers) Push(x any) {
	*t = append(*t, x.(*timer))
	x.(*timer).heapIndex = len(*t)
}

func (t *timers) Pop() any {
	last := len(*t) - 1
	x := (*t)[last]
	(*t)[last], x.heapIndex = nil, 0
	*t = (*t)[:last]
	return x
}
