//go:build !linux

package finetimer

import (
	"context"
	"time"
)

// Timer uses the runtime's timers, which kqueue does not round to milliseconds.
type Timer struct{ ctx context.Context }

// New returns a timer for one goroutine. Its sleeps fail once ctx has ended.
func New(ctx context.Context) (*Timer, error) { return &Timer{ctx}, nil }

// SleepUntil returns at the given time, or at once if that has passed.
func (t *Timer) SleepUntil(at time.Time) error {
	select {
	case <-time.After(time.Until(at)):
		return nil
	case <-t.ctx.Done():
		return t.ctx.Err()
	}
}

// Close releases the timer.
func (t *Timer) Close() {}
