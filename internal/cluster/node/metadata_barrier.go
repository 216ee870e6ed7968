package node

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// The metadata barrier waits until no node accepts writes under older metadata.
//
// Committing a topic's deletion is not enough to report it as done. Suppose node 3 has the only
// replica of a partition and is cut off from its peers, but not from its clients. It would go on
// acknowledging records, and delete them when it returns. Its lease limits that to 5 s after the
// commit. So the node that reports the deletion waits until each peer has either applied it, which
// normally takes one round trip, or cannot hold a lease from before it. Creating a topic of the
// same name, changing a topic's idempotency keys, adding partitions to a topic with
// dedup.scope=topic, and promoting a mirror wait in the same way.
//
// The metadata leader knows when each node last asked for a lease, so a node that has been down for
// longer than a lease delays nothing. Without that knowledge, the lease counts from the commit.

// barrierDelay is the age at which a lease has certainly expired. The margin allows for
// clocks that run at different rates.
const barrierDelay = metaclient.LeaseDuration + metaclient.LeaseDuration/10

// errDeletionPending explains why a wait at the metadata barrier timed out.
var errDeletionPending = clienterr.New("an unreachable node may still accept writes to a deleted topic")

// anyTopic stands for all names, and is not a valid name itself.
const anyTopic = ""

// recentDeletions records when this node applied topic deletions, by the monotonic clock. A
// deletion is committed before it is applied, so no node accepts writes to the topic barrierDelay
// later.
type recentDeletions struct {
	mu     sync.Mutex
	byName map[string]time.Time
	// snapshot is when the metadata was last read from a snapshot, which may include any deletion.
	snapshot time.Time
}

func (d *recentDeletions) record(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byName == nil {
		d.byName = make(map[string]time.Time)
	}
	now := monotonic.Now()
	d.byName[name], d.byName[anyTopic] = now, now
}

func (d *recentDeletions) recordSnapshot() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.snapshot = monotonic.Now()
}

// prune drops the deletions that no lease can predate.
func (d *recentDeletions) prune() {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.byName, func(_ string, applied time.Time) bool { return monotonic.Since(applied) > barrierDelay })
}

// leasesEnd returns the time from which no lease predates the deletions of a name.
func (d *recentDeletions) leasesEnd(name string) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	applied := d.byName[name]
	if d.snapshot.After(applied) {
		applied = d.snapshot
	}
	return applied.Add(barrierDelay)
}

// Leased reports whether a later call of Topics shows every change that has passed the metadata
// barrier, and so no topic whose name has been reused. It does not block.
func (n *Node) Leased() bool { return n.client.LeaseValid() }

// AwaitDeletions waits until no node accepts writes to any topic that Topics shows as deleted. That
// takes up to 5.5 s after a node has become unreachable. Errors are ctx's and
// raftgroup.ErrStopped.
func (n *Node) AwaitDeletions(ctx context.Context) error { return n.awaitDeletion(ctx, anyTopic) }

var errChangePending = clienterr.New("an unreachable node may still accept writes under the old metadata")

// AwaitChanges waits until no node accepts writes under metadata that is older than Topics. It takes
// as long, and fails in the same way, as AwaitDeletions.
func (n *Node) AwaitChanges(ctx context.Context) error {
	if !n.cluster.multiNode() {
		return nil
	}
	return n.awaitBarrier(ctx, monotonic.Now().Add(barrierDelay), errChangePending)
}

// awaitDeletion waits until each peer has applied the deletions of a name, or its lease has
// expired. A node that joined after the last applied entry is not waited for, since its
// first lease implies the deletions.
func (n *Node) awaitDeletion(ctx context.Context, name string) error {
	if _, deleted := n.Topics().DeletedAt(name); !deleted && name != anyTopic || !n.cluster.multiNode() {
		return nil
	}
	return n.awaitBarrier(ctx, n.deletions.leasesEnd(name), errDeletionPending)
}

// awaitBarrier waits until each peer has applied the metadata that this node has or has lost its
// lease, at most until leasesEnd. reason explains why ctx has ended first.
func (n *Node) awaitBarrier(ctx context.Context, leasesEnd time.Time, reason error) error {
	if monotonic.Since(leasesEnd) >= 0 {
		return nil
	}
	index := n.metadata.Applied()
	if behind, _ := n.peers.Behind(index); len(behind) == 0 {
		return nil
	}
	asking, cancel := context.WithDeadline(ctx, leasesEnd)
	defer cancel()
	silences, _ := n.client.ConfirmSilences(asking) // after an error, no node counts as silent
	confirmed := monotonic.Now()
	for {
		behind, changed := n.peers.Behind(index)
		youngest := barrierDelay
		for _, node := range behind {
			youngest = min(youngest, silences[node])
		}
		remaining := min(barrierDelay-youngest-monotonic.Since(confirmed), -monotonic.Since(leasesEnd))
		if remaining <= 0 {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(remaining):
		case <-n.running.Done():
			return raftgroup.ErrStopped
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), reason)
		}
	}
}
