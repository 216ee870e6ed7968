package pacing

import (
	"context"
	"errors"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const ms = time.Millisecond

func newPacer() *Pacer { return New(Config{Now: time.Now, After: time.After}) }

// advance lets virtual time pass.
func advance(d time.Duration) { time.Sleep(d) }

// syncFor reports syncs that each take the same time, one after another.
func syncFor(p *Pacer, total, each time.Duration) {
	for end := time.Now().Add(total); time.Now().Before(end); {
		began := p.Now()
		advance(each)
		p.ObserveSync(began)
	}
}

// slowdown returns how many times as long a second of work takes beside such syncs.
func slowdown(t *testing.T, p *Pacer, each time.Duration) float64 {
	var syncing sync.WaitGroup
	defer syncing.Wait()
	syncing.Go(func() { syncFor(p, 5*time.Second, each) })

	began := time.Now()
	task := p.Start(t.Context())
	for range 1000 {
		advance(ms)
		if err := task.Step(); err != nil {
			t.Error(err)
		}
	}
	return time.Since(began).Seconds()
}

func TestTaskRestsOnlyWhileSyncsAreSlowerThanUsual(t *testing.T) {
	const slowest = 1 + restPerWork
	for name, c := range map[string]struct {
		usual, now time.Duration
		nearlyFull bool
		want       float64
	}{
		"as usual":                     {usual: ms, now: ms, want: 1},
		"as usual on a slow disk":      {usual: 20 * ms, now: 30 * ms, want: 1},
		"slower, but still fast":       {usual: ms / 10, now: slowMin / 2, want: 1},
		"slower":                       {usual: ms, now: 20 * ms, want: slowest},
		"slower on a slow disk":        {usual: 20 * ms, now: 80 * ms, want: slowest},
		"slower on a nearly full disk": {usual: ms, now: 20 * ms, nearlyFull: true, want: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPacer()
			p.cfg.NearlyFull = func() bool { return c.nearlyFull }
			syncFor(p, time.Second, c.usual)

			got := slowdown(t, p, c.now)
			if got > c.want || got < 0.9*c.want {
				t.Errorf("%s: the work took %.2f times as long, want %v", name, got, c.want)
			}
			if rested := p.Rested().Seconds(); math.Abs(rested-(got-1)) > 0.001 {
				t.Errorf("%s: Rested = %.3f s, want %.3f", name, rested, got-1)
			}
		})
	}
}

func TestRestsEndSoonAfterTheLastSlowSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPacer()
		syncFor(p, time.Second, ms)
		syncFor(p, time.Minute, time.Minute)

		if got := slowdown(t, p, ms); got == 1 || got > 1+restMax.Seconds() {
			t.Errorf("after a sync of a minute, a second of work took %.3f s", got)
		}
	})
}

// The delay that background work causes must not pass for usual soon. But a disk that has become
// slower for good must not slow that work for good.
func TestUsualDurationRisesSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPacer()
		syncFor(p, time.Second, ms)

		syncFor(p, time.Minute, 20*ms)
		if got := slowdown(t, p, 20*ms); got < restPerWork {
			t.Errorf("after a minute of slow syncs, the work took only %.2f times as long", got)
		}

		syncFor(p, 3*usualGrowth, 20*ms)
		if got := slowdown(t, p, 20*ms); got != 1 {
			t.Errorf("after %v of slow syncs, the work still took %.2f times as long", 3*usualGrowth, got)
		}
	})
}

func TestWriteStepFollowsTheDisk(t *testing.T) {
	for usual, want := range map[time.Duration]int64{ms / 10: StepBytes, ms: StepBytes, 20 * ms: 20 * StepBytes} {
		synctest.Test(t, func(t *testing.T) {
			p := newPacer()
			if got := p.WriteStep(); got != math.MaxInt64 {
				t.Errorf("before the first sync: WriteStep = %d, want no limit", got)
			}

			syncFor(p, time.Second, usual)
			if got := p.WriteStep(); got != want {
				t.Errorf("with syncs of %v: WriteStep = %d, want %d", usual, got, want)
			}

			advance(2 * idleAfter)
			if got := p.WriteStep(); got != math.MaxInt64 {
				t.Errorf("on an idle disk: WriteStep = %d, want no limit", got)
			}
		})
	}
}

func TestTasksShareALimit(t *testing.T) {
	for _, stepBytes := range []int64{1, 50, 5000} {
		synctest.Test(t, func(t *testing.T) {
			p := newPacer()
			p.cfg.NearlyFull = func() bool { return true } // an operator's limit holds even then
			var limit Limit
			advance(time.Hour) // gives no credit

			began := time.Now()
			var tasks sync.WaitGroup
			for range 2 {
				tasks.Go(func() {
					task := p.Start(t.Context())
					for range 5000 / stepBytes {
						_ = task.StepWithin(&limit, stepBytes, 1000)
					}
				})
			}
			tasks.Wait()

			if took := time.Since(began); took.Round(time.Second/5) != 10*time.Second {
				t.Errorf("10,000 bytes in steps of %d took %v at 1,000 per second", stepBytes, took)
			}
		})
	}
}

func TestWaitEndsWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		began := time.Now()
		err := newPacer().Start(ctx).StepWithin(new(Limit), 1<<20, 1)
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Second {
			t.Errorf("StepWithin = %v after %v, want the context's error after 1s", err, time.Since(began))
		}
	})
}
