package sim

import (
	"time"
	"unsafe"
)

// clock is a node's clock. Its monotonic part follows virtual time, and its wall part can jump.
type clock struct {
	world *world
	wall  time.Duration // offset of the wall clock
}

// maxClockOffset limits how far a wall clock jumps from the true time.
const maxClockOffset = time.Hour

// Now implements raftgroup.Clock.
func (c *clock) Now() time.Time { return moment(c.world.now, c.wall) }

const (
	// Package time represents a time with a monotonic reading as monotonicFlag, the seconds since
	// 1885, and secondShift bits of nanoseconds.
	monotonicFlag = 1 << 63
	secondShift   = 30
	// startSeconds is the start of every run, a day in 2026.
	startSeconds = 4450000000
)

// moment returns the time at virtual, with only the wall clock shifted by whole seconds, as when a
// machine's clock is set. Package time has no API for that, so moment writes its representation.
func moment(virtual, wall time.Duration) time.Time {
	var start time.Time
	raw := (*struct {
		wall uint64
		ext  int64
	})(unsafe.Pointer(&start))
	raw.wall = monotonicFlag | uint64(startSeconds+int64(wall/time.Second))<<secondShift
	raw.ext = int64(time.Hour)
	return start.Add(virtual)
}
