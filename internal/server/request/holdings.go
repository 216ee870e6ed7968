package request

import (
	"sync"

	"github.com/oncemq/oncemq/internal/base/memlimit"
)

// holdTicks is how long a request may keep a budget from others while it waits. It is the default of
// Kafka's offsets.commit.timeout.ms.
const holdTicks = 5

// Holdings lists the budgets of which a connection's running request holds a part, so that the
// server can end the waits of a request that keeps others waiting. It is safe for concurrent use. A
// nil Holdings records nothing.
type Holdings struct {
	mu      sync.Mutex
	budgets []*memlimit.Budget
	ticks   int // since the latest Add
}

// Add records a reservation, unless it is empty.
func (h *Holdings) Add(r memlimit.Reservation) {
	if h == nil || r.Bytes() == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.budgets, h.ticks = append(h.budgets, r.Budget()), 0
}

// Clear records that the request holds nothing.
func (h *Holdings) Clear() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.budgets = h.budgets[:0]
}

// Tick counts one tick, and reports whether the request must give way.
func (h *Holdings) Tick() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ticks++
	for _, b := range h.budgets {
		if h.ticks > holdTicks && b.Waiters() > 0 {
			return true
		}
	}
	return false
}
