// Package monotonic measures durations on the clock that drives Go's timers. Leases and backoffs
// use it instead of the injected wall clock, which may step.
//
// Invariants:
//
//  1. A reading is compared only with other readings of the same process.
package monotonic

import "time"

// Now reads the clock behind the timers, which is virtual under testing/synctest.
//
//nolint:forbidigo // leases must run on the same clock as the timers
func Now() time.Time { return time.Now() }

// Since returns the time since a reading of Now.
func Since(t time.Time) time.Duration { return Now().Sub(t) }
