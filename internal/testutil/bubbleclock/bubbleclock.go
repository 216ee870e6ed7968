// Package bubbleclock gives the virtual time of a testing/synctest bubble a monotonic reading, so
// that a test can step the wall clock as it does on a real machine.
package bubbleclock

import (
	"time"
	"unsafe"
)

// processStart is read outside any bubble, so it has a monotonic reading.
var processStart = time.Now()

// Now returns the bubble's time, with a wall time that is off by skew. The monotonic reading does
// not include the skew.
//
// Package time cannot set a monotonic reading, so Now derives the result from a real time, and takes
// the skew back out of it.
func Now(skew time.Duration) time.Time {
	now := processStart.Add(time.Since(processStart.Round(0)) + skew)
	type layout struct {
		_         uint64
		monotonic time.Duration
	}
	(*layout)(unsafe.Pointer(&now)).monotonic -= skew
	return now
}
