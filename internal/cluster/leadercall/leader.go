package leadercall

import (
	"context"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Leader is one leadership of a partition. Node is 0 if no leader is known.
type Leader struct {
	Node int32
	Term batch.Term
}

// Leader returns the newest known leader of a partition. It does not block.
func (h *Hub) Leader(p metadata.PartitionID) Leader {
	node, term := h.node.Leader(p.Topic, p.Partition)
	return Leader{Node: node, Term: term}
}

// watchLeader waits until a partition's leader satisfies wanted, or fails with the error of ctx.
func (h *Hub) watchLeader(ctx context.Context, p metadata.PartitionID, wanted func(Leader) bool) (Leader, error) {
	for {
		// The channel is taken first, so that a change just after the lookup closes it.
		changed := h.node.Changed()
		if leader := h.Leader(p); wanted(leader) {
			return leader, nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return Leader{}, ctx.Err()
		}
	}
}

// awaitLeader is like Leader, but waits up to leaderWait for an election.
func (h *Hub) awaitLeader(ctx context.Context, p metadata.PartitionID) Leader {
	if leader := h.Leader(p); leader.Node != 0 { // the usual case needs no timer
		return leader
	}

	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()

	leader, err := h.watchLeader(ctx, p, func(l Leader) bool { return l.Node != 0 })
	if err != nil {
		return h.Leader(p) // it may have been elected at the last moment
	}
	return leader
}

// WithLeader runs work with a partition's leader, and ends its context when another node leads.
func (h *Hub) WithLeader(ctx context.Context, p metadata.PartitionID, work func(context.Context, int32) error) error {
	leader := h.Leader(p).Node
	if leader == 0 {
		return ErrNoLeader
	}

	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		replaced := func(l Leader) bool { return l.Node != leader }
		if _, err := h.watchLeader(ctx, p, replaced); err == nil {
			cancel(ErrLeaderChanged)
		}
	})

	err := work(ctx, leader)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
