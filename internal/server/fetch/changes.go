package fetch

import (
	"sync"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/server/request"
)

// changeSet collects the watched partitions of one request or session that have changed.
type changeSet struct {
	wake chan struct{} // signaled when changed is not empty

	mu      sync.Mutex
	changed []*fetchedPartition
	taken   []*fetchedPartition // result of the previous take, reused by the next
}

func newChangeSet() *changeSet { return &changeSet{wake: make(chan struct{}, 1)} }

// watch adds p to its changeSet at the replica's next change.
func (p *fetchedPartition) watch(partition request.Partition) {
	p.changes.mu.Lock()
	before := p.watched
	p.watched = partition // set before Watch, which may fire at once
	p.changes.mu.Unlock()

	if before == partition {
		return
	}
	if before != nil {
		before.Unwatch(p) // the old replica never opened or has reported closing, so it cannot fire
	}
	partition.Watch(p)
}

// unwatch cancels the watch, if any.
func (p *fetchedPartition) unwatch() {
	p.changes.mu.Lock()
	partition := p.watched
	p.watched = nil
	p.changes.mu.Unlock()

	if partition != nil {
		partition.Unwatch(p)
	}
}

// Changed implements partition.Watcher.
func (p *fetchedPartition) Changed() {
	c := p.changes
	c.mu.Lock()
	p.watched = nil
	c.changed = append(c.changed, p)
	c.mu.Unlock()

	workqueue.Signal(c.wake)
}

// take returns the partitions that changed since the previous call. The slice is valid until the
// next call.
func (c *changeSet) take() []*fetchedPartition {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.changed, c.taken = c.taken[:0], c.changed
	return c.taken
}
