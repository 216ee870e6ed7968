package fetch

import (
	"sync"

	"github.com/oncemq/oncemq/internal/server/request"
)

// changes collects the partitions that have changed, of those that one request or session watches.
type changeSet struct {
	wake chan struct{} // has a value when there is something to take

	mu      sync.Mutex
	changed []*fetchedPartition
	taken   []*fetchedPartition // the memory of the take before, for the next one
}

func newChangeSet() *changeSet { return &changeSet{wake: make(chan struct{}, 1)} }

// watch has p found in its changes at the next change of partition.
func (p *fetchedPartition) watch(partition request.Partition) {
	p.changes.mu.Lock()
	before := p.watched
	p.watched = partition // first: it may change at once
	p.changes.mu.Unlock()
	if before == partition {
		return
	}
	if before != nil {
		before.Unwatch(p) // it never opened, or has told that it is closed: it does not change any more
	}
	partition.Watch(p)
}

// unwatch ends the watch, if there is one.
func (p *fetchedPartition) unwatch() {
	p.changes.mu.Lock()
	partition := p.watched
	p.watched = nil
	p.changes.mu.Unlock()
	if partition != nil {
		partition.Unwatch(p)
	}
}

// Changed implements replica.Watcher.
func (p *fetchedPartition) Changed() {
	c := p.changes
	c.mu.Lock()
	p.watched = nil
	c.changed = append(c.changed, p)
	c.mu.Unlock()
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// take returns the partitions that have changed since the last time. They are good until the next time.
func (c *changeSet) take() []*fetchedPartition {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changed, c.taken = c.taken[:0], c.changed
	return c.taken
}
