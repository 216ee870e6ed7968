//go:build !linux

package bench

import (
	"context"
	"time"
)

// timer uses the runtime's timers, which kqueue does not round to milliseconds.
type timer struct{ ctx context.Context }

// newTimer returns a timer for one goroutine. Its sleeps fail once ctx has ended.
func newTimer(ctx context.Context) (*timer, error) { return &timer{ctx}, nil }

func (t *timer) sleepUntil(at time.Time) error {
	select {
	case <-time.After(time.Until(at)):
		return nil
	case <-t.ctx.Done():
		return t.ctx.Err()
	}
}

func (t *timer) close() {}
