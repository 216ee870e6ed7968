//go:build integration

package nodesim

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"
)

const day = 24 * time.Hour

// processStart is read outside any bubble, so it has a monotonic reading.
var processStart = time.Now()

// clock is a machine's clock: the bubble's time plus a skew. As on a real machine, a step moves
// the wall time and leaves the monotonic reading alone.
type clock struct{ skew atomic.Int64 }

// Now implements node.Env.Clock. Times in a bubble have no monotonic reading and package time
// cannot set one, so Now derives it from a real time and takes the skew back out of it.
func (c *clock) Now() time.Time {
	skew := time.Duration(c.skew.Load())
	now := processStart.Add(time.Since(processStart.Round(0)) + skew)
	type layout struct {
		_         uint64
		monotonic time.Duration
	}
	(*layout)(unsafe.Pointer(&now)).monotonic -= skew
	return now
}

// pause lets virtual time pass.
func pause(d time.Duration) { time.Sleep(d) }

// This test also fails if the layout of time.Time changes.
func TestClockStepMovesOnlyWallTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c clock
		before := c.Now()
		if before.UnixNano() != time.Now().UnixNano() || !strings.Contains(before.String(), " m=") {
			t.Fatalf("clock = %v, want %v with a monotonic reading", before, time.Now())
		}
		for i, skew := range []time.Duration{8 * day, -200 * day, 0} {
			c.skew.Store(int64(skew))
			pause(time.Second)
			now, elapsed := c.Now(), time.Duration(i+1)*time.Second
			if wall := now.Round(0).Sub(before); now.Sub(before) != elapsed || wall != elapsed+skew {
				t.Errorf("skew %v: monotonic time moved by %v and wall time by %v in %v", skew, now.Sub(before), wall, elapsed)
			}
		}
	})
}
