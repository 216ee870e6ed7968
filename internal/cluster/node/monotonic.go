package node

import "time"

// monotonicNow reads the clock behind the node's timers, which is virtual under testing/synctest.
// Its readings are only for measuring durations. Env.Clock is the wall clock, which may step.
//
//nolint:forbidigo // leases must run on the same clock as the timers
func monotonicNow() time.Time { return time.Now() }

// elapsed returns the time since a reading of monotonicNow.
func elapsed(since time.Time) time.Duration { return monotonicNow().Sub(since) }
