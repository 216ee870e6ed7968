package request

import (
	"sync/atomic"
	"time"
)

// Muting adds up the time for which quotas pause a connection. A share consumer cannot acknowledge
// meanwhile, so its locks last that much longer. The zero value is ready.
type Muting struct {
	total atomic.Int64
	// until is the end of the latest pause.
	until time.Time
}

// Extend makes the pause last for at least delay from now, and counts that in advance. Only the
// goroutine that reads the connection may call it.
func (m *Muting) Extend(now time.Time, delay time.Duration) {
	if more := delay - max(m.until.Sub(now), 0); more > 0 {
		m.total.Add(int64(more))
		m.until = now.Add(delay)
	}
}

// Total returns the duration of all pauses that have begun. Any goroutine may call it.
func (m *Muting) Total() time.Duration { return time.Duration(m.total.Load()) }
