package outbox

import (
	"maps"
	"sync"

	"github.com/oncemq/oncemq/internal/outbox/store"
)

// Counter names a number of rows. The outcome Pending stands for rows that a promotion has made
// pending.
type Counter struct {
	Topic   string
	Outcome store.Outcome
}

// counters is safe for concurrent use.
type counters struct {
	mu     sync.Mutex
	counts map[Counter]int64
}

func (c *counters) add(topic string, outcome store.Outcome, rows int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[Counter{topic, outcome}] += rows
}

// Counts returns how many rows this relay has given each outcome. The caller owns the map.
func (r *Relay) Counts() map[Counter]int64 {
	r.counters.mu.Lock()
	defer r.counters.mu.Unlock()
	return maps.Clone(r.counters.counts)
}
