// Package delay has the waits between attempts: a sleep that a context can end, and an exponential
// backoff. The backoff reads no clock, so state machines can use it.
package delay

import (
	"context"
	"time"
)

// Sleep waits for d, and returns false if ctx has ended by then.
func Sleep(ctx context.Context, d time.Duration) bool {
	return SleepUnless(ctx, d, nil) //nolint:forbidigo // the rule applies to the callers
}

// SleepUnless is like Sleep, but also ends as soon as it receives from wake.
func SleepUnless(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-time.After(d): //nolint:forbidigo // the rule applies to the callers
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// NextBackoff returns the delay that follows previous in a series that doubles from first up to
// limit. previous is 0 before the first delay. The unit is a duration or a number of ticks.
func NextBackoff[T ~int | ~int64](previous, first, limit T) T {
	if previous > limit/2 { // doubling could overflow
		return limit
	}
	return min(max(2*previous, first), limit)
}

// Backoff returns the delay of that series after a number of failures in a row. Up to one failure
// gives the first delay.
func Backoff[T ~int | ~int64](failures int, first, limit T) T {
	d := min(first, limit)
	for ; failures > 1 && 0 < d && d < limit; failures-- {
		d = NextBackoff(d, first, limit)
	}
	return d
}
