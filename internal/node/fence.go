package node

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/replica"
)

// fenceDelay is how long after a commit all leases that predate it have expired. The margin allows
// for clocks that run at different rates.
const fenceDelay = leaseDuration + leaseDuration/10

// recentDeletions records when this node applied topic deletions, by the monotonic clock. A deletion
// is committed before it is applied, so no node accepts writes to the topic fenceDelay later.
type recentDeletions struct {
	mu     sync.Mutex
	byName map[string]time.Time
	// snapshot is when the metadata was last read from a snapshot, which may include any deletion.
	snapshot time.Time
}

func (d *recentDeletions) note(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byName == nil {
		d.byName = make(map[string]time.Time)
	}
	d.byName[name] = monotonicNow()
}

func (d *recentDeletions) noteSnapshot() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.snapshot = monotonicNow()
}

// prune drops the deletions that no lease can predate.
func (d *recentDeletions) prune() {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.byName, func(_ string, applied time.Time) bool { return elapsed(applied) > fenceDelay })
}

// fencedAt returns the time from which no lease predates the deletions of a name.
func (d *recentDeletions) fencedAt(name string) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	applied := d.byName[name]
	if d.snapshot.After(applied) {
		applied = d.snapshot
	}
	return applied.Add(fenceDelay)
}

// awaitDeletion waits until no node accepts writes to the deleted topics of this name that the View
// knows of: each peer has applied the deletion, or its lease has expired. Peers of the first release
// hold no lease and are not waited for.
func (n *Node) awaitDeletion(ctx context.Context, name string) error {
	if _, deleted := n.Topics().DeletedAt(name); !deleted || !n.cluster.several() {
		return nil
	}
	remaining := -elapsed(n.deletions.fencedAt(name))
	if remaining <= 0 {
		return nil
	}
	expired := time.NewTimer(remaining)
	defer expired.Stop()
	index := n.metadata.Applied()
	for {
		applied, changed := n.peers.haveApplied(index)
		if applied {
			return nil
		}
		select {
		case <-changed:
		case <-expired.C:
			return nil
		case <-n.running.Done():
			return replica.ErrStopped
		case <-ctx.Done():
			return fmt.Errorf("%w: an unreachable node may still accept writes to the deleted topic %q", context.Cause(ctx), name)
		}
	}
}
