//go:build !linux

package finetimer

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
)

// Timer uses the runtime's timers, which kqueue does not round to milliseconds.
type Timer struct{ ctx context.Context }

// New returns a timer for one goroutine. Its sleeps fail once ctx has ended.
func New(ctx context.Context) (*Timer, error) { return &Timer{ctx}, nil }

// SleepUntil returns at the given time, or at once if that has passed.
func (t *Timer) SleepUntil(at time.Time) error {
	if !delay.Sleep(t.ctx, time.Until(at)) {
		return t.ctx.Err()
	}
	return nil
}

// Close releases the timer.
func (t *Timer) Close() {}
