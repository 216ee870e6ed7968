package node

import (
	"context"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// refreshTimeout limits a ReadIndex round, so that a node without a quorum reports an error before
// clients time out.
const refreshTimeout = 2 * time.Second

// refreshes batches the ReadIndex rounds that client requests wait for. One round is in flight at a
// time. Callers that arrive meanwhile share the next round, since the current one may predate them.
type refreshes struct {
	mu      sync.Mutex
	running bool
	next    *refreshRound // requested but not started; nil if nobody waits
}

// refreshRound is one ReadIndex round. err is set before done is closed.
type refreshRound struct {
	done chan struct{}
	err  error
}

// Refresh waits until Topics shows everything that was committed before the call. It waits at most
// 2 s, and returns at once on a single node. It fails if ctx ends or the metadata leader cannot
// confirm, for example without a quorum.
func (n *Node) Refresh(ctx context.Context) error {
	if !n.cluster.multiNode() {
		return nil
	}
	if n.running.Err() != nil {
		return raftgroup.ErrStopped
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	round := n.joinRefresh()
	select {
	case <-round.done:
		return round.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// refresh repeats Refresh until it succeeds or ctx ends, and so outlasts an election.
func (n *Node) refresh(ctx context.Context) error { return n.retryAtLeader(ctx, n.Refresh) }

// joinRefresh returns the next round and makes sure that it will run.
func (n *Node) joinRefresh() *refreshRound {
	r := &n.refreshes
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next == nil {
		r.next = &refreshRound{done: make(chan struct{})}
	}
	round := r.next
	if !r.running {
		r.running = true
		n.tasks.Go(n.runRefreshes)
	}
	return round
}

// runRefreshes runs rounds until no more are requested.
func (n *Node) runRefreshes() {
	r := &n.refreshes
	for {
		r.mu.Lock()
		round := r.next
		r.next = nil
		r.running = round != nil
		r.mu.Unlock()
		if round == nil {
			return
		}
		ctx, cancel := context.WithTimeout(n.running, refreshTimeout)
		round.err = n.readIndex(ctx)
		cancel()
		close(round.done)
	}
}
