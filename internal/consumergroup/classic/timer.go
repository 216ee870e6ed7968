package classic

import "container/heap"

// timer calls expired once when it is due.
type timer struct {
	expired func(now Time)
	due     Time
	// at is by what the timer stands in the heap. Most timers are put off again and again: that changes due alone, and the heap
	// follows when at has come.
	at    Time
	place int // in the heap, from 1; 0: not set
}

// timers is a heap: the first is the first to look at.
type timers []*timer

func (t *timers) set(x *timer, due Time) {
	x.due = due
	switch {
	case x.place == 0:
		x.at = due
		heap.Push(t, x)
	case due < x.at:
		x.at = due
		heap.Fix(t, x.place-1)
	}
}

func (t *timers) stop(x *timer) {
	if x.place != 0 {
		heap.Remove(t, x.place-1)
	}
}

// advance calls those that are due. None of them may set a timer that is due at once.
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
	t[i].place, t[j].place = i+1, j+1
}

func (t *timers) Push(x any) {
	*t = append(*t, x.(*timer))
	x.(*timer).place = len(*t)
}

func (t *timers) Pop() any {
	last := len(*t) - 1
	x := (*t)[last]
	(*t)[last], x.place = nil, 0
	*t = (*t)[:last]
	return x
}
