package node

import (
	"slices"
	"testing"
	"testing/synctest"
)

func TestJobQueueRunsJobsInOrderWithinItsLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // fails if a goroutine is left
		q, started := jobQueue{limit: 2}, make(chan int, 5)
		finish := make([]chan struct{}, cap(started))
		for i := range finish {
			finish[i] = make(chan struct{})
			q.add(func() { started <- i; <-finish[i] })
			synctest.Wait()
		}
		var order []int
		for _, done := range []int{1, 2, 3, 4, 0} { // job 0 hangs, and holds up no other
			if len(started) > q.limit {
				t.Fatalf("%d jobs have started at once", len(started))
			}
			order = append(order, <-started)
			close(finish[done])
			synctest.Wait()
		}
		if !slices.Equal(order, []int{0, 1, 2, 3, 4}) || q.running != 0 {
			t.Errorf("jobs started in the order %v, and %d goroutines are left", order, q.running)
		}
	})
}
