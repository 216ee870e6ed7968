package wal

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

// busyDisk writes frames as fast as a Window allows, to a disk that serves a number of them at a
// time. It returns the mean time of the last half of the frames, and their mean window.
func busyDisk(w *Window, parallel int, sync func(frame int) time.Duration) (mean time.Duration, size float64) {
	const frames = 2000
	type write struct {
		slot       Slot
		begin, end time.Duration
	}
	var now time.Duration
	var inFlight []write
	free, next := make([]time.Duration, parallel), w.shrunkAt+1
	for done := range frames {
		for ; len(inFlight) < w.Size(); next++ {
			server := &free[int(next)%parallel]
			*server = max(*server, now) + sync(done)
			inFlight = append(inFlight, write{Slot{Sequence: next, Overlap: len(inFlight)}, now, *server})
		}
		first := inFlight[0]
		now, inFlight = max(now, first.end), inFlight[1:]
		w.Observe(first.slot, first.end-first.begin, next)
		if done >= frames/2 {
			mean, size = mean+(first.end-first.begin)/(frames/2), size+float64(w.Size())/(frames/2)
		}
	}
	return mean, size
}

func TestWindowFollowsTheDisk(t *testing.T) {
	const slow, fast = 5 * time.Millisecond, 300 * time.Microsecond
	rng := rand.New(rand.NewPCG(1, 1))
	var w Window // each disk starts with the window of the one before
	for _, c := range []struct {
		name             string
		parallel         int
		sync, pause      time.Duration // the pause hits every 100th frame
		jitter           float64       // standard deviation of the logarithm of a sync's time
		minSize, maxSize float64
	}{
		{name: "network disk", parallel: 64, sync: slow, minSize: 7.99, maxSize: 8.01},
		{name: "hard disk", parallel: 1, sync: slow, minSize: 1, maxSize: 1.2},
		{name: "network disk with jitter", parallel: 64, sync: slow, jitter: 0.3, minSize: 7, maxSize: 8.01},
		{name: "hard disk with jitter", parallel: 1, sync: slow, jitter: 0.3, minSize: 1, maxSize: 1.3},
		{name: "network disk with pauses", parallel: 64, sync: slow, pause: 10 * slow, minSize: 7, maxSize: 8.01},
		{name: "slower network disk", parallel: 64, sync: 4 * slow, minSize: 7.99, maxSize: 8.01},
		{name: "fast disk", parallel: 64, sync: fast, minSize: 0.99, maxSize: 1.01},
		{name: "fast disk with pauses", parallel: 64, sync: fast, pause: 10 * slow, minSize: 0.99, maxSize: 1.01},
		{name: "disk that serves three at a time", parallel: 3, sync: slow, minSize: 3, maxSize: 4},
	} {
		// A disk that gets faster while it is busy is noticed once a frame is alone.
		for range 50 {
			w.Observe(Slot{Sequence: w.shrunkAt}, c.sync, w.shrunkAt)
		}
		mean, size := busyDisk(&w, c.parallel, func(frame int) time.Duration {
			if frame%100 == 0 {
				return c.sync + c.pause
			}
			return time.Duration(float64(c.sync) * math.Exp(c.jitter*rng.NormFloat64()))
		})
		if limit := c.sync*13/10 + c.pause/50; size < c.minSize || size > c.maxSize || mean > limit {
			t.Errorf("%s: a window of %.2f and %v per frame, want %v to %v and at most %v", c.name, size, mean, c.minSize, c.maxSize, limit)
		}
	}
}
