package delay

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsAtTheFirstOfItsConditions(t *testing.T) {
	for name, c := range map[string]struct {
		deadline, wake, took time.Duration
		want                 bool
	}{
		"the duration": {deadline: time.Hour, wake: time.Hour, took: time.Minute, want: true},
		"the context":  {deadline: time.Second, wake: time.Hour, took: time.Second, want: false},
		"the signal":   {deadline: time.Hour, wake: time.Second, took: time.Second, want: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
			defer cancel()
			wake := make(chan struct{})
			defer time.AfterFunc(c.wake, func() { close(wake) }).Stop()

			start := time.Now()
			got := SleepUnless(ctx, time.Minute, wake)
			if took := time.Since(start); got != c.want || took != c.took {
				t.Errorf("%s: returned %v after %v, want %v after %v", name, got, took, c.want, c.took)
			}
		})
	}
}

func TestBackoffDoublesUpToItsLimit(t *testing.T) {
	for _, c := range []struct {
		first, limit time.Duration
		failures     int
		want         time.Duration
	}{
		{3, 25, 0, 3},
		{3, 25, 1, 3},
		{3, 25, 4, 24},
		{3, 25, 5, 25},
		{30, 25, 1, 25},
		{3, math.MaxInt64, math.MaxInt, math.MaxInt64},
		{0, 25, math.MaxInt, 0},
	} {
		if got := Backoff(c.failures, c.first, c.limit); got != c.want {
			t.Errorf("Backoff(%d, %d, %d) = %d, want %d", c.failures, c.first, c.limit, got, c.want)
		}
	}
}
