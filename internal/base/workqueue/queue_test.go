package workqueue

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestJobQueueRunsJobsInOrderWithinItsLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // fails if a goroutine is left
		q, started := Queue{Limit: 2}, make(chan int, 5)
		finish := make([]chan struct{}, cap(started))
		for i := range finish {
			finish[i] = make(chan struct{})
			q.Add(func() { started <- i; <-finish[i] })
			synctest.Wait()
		}
		var order []int
		for _, done := range []int{1, 2, 3, 4, 0} { // job 0 hangs, and holds up no other
			if len(started) > q.Limit {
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

func TestCloseWaitsForRunningJobAndDropsTheRest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q, finished := Queue{Limit: 1}, false
		q.Add(func() { <-time.After(time.Second); finished = true })
		q.Add(func() { t.Error("a waiting job ran after Close") })
		q.Close()
		if !finished {
			t.Error("Close returned before the running job")
		}
		q.Add(func() { t.Error("a job that was added after Close ran") })
		q.Wait()
	})
}
