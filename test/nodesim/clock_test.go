//go:build integration

package nodesim

import (
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/bubbleclock"
)

const day = 24 * time.Hour

// clock is a machine's clock. As on a real machine, skew moves the wall time and leaves the
// monotonic reading alone. skipped has passed for both of them, but not for the bubble's timers.
type clock struct{ skew, skipped atomic.Int64 }

// Now implements node.Env.Clock.
func (c *clock) Now() time.Time {
	return bubbleclock.Now(time.Duration(c.skew.Load())).Add(time.Duration(c.skipped.Load()))
}

// pause lets virtual time pass.
func pause(d time.Duration) { time.Sleep(d) }
