package node

import (
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// slowStart is how long a node starts before its peers stop counting it as available. A shorter
	// start is not worth changing Metadata responses and replica assignments for.
	slowStart = 2 * time.Second

	// readCheckInterval is the tick of the vfs.ReadWatch. Missed ticks are not replayed, so a
	// paused process does not blame its disk.
	readCheckInterval = 250 * time.Millisecond
	// readTimeout is how long one read of at most 1 MiB may take before it counts as hung.
	readTimeout = 3 * time.Second
	// readRecovery is how long after its last hung read a node still gives up leadership, so that
	// reads that crawl count too.
	readRecovery = 2 * time.Second
	// readProbation is how long it takes leadership back only from a leader that cannot go on.
	// Without leadership it reads little, so the absence of hung reads proves nothing.
	readProbation = time.Minute
)

// readHealth tracks hung reads. They affect the whole node: each one holds a client connection,
// with the other partitions of its request, and a share of the memory for responses.
type readHealth struct {
	watch *vfs.ReadWatch
	// hung is set while a read hangs, and failing until readRecovery later. probation starts then.
	hung, failing, probation atomic.Bool
}

// conditions returns the reasons why none of this node's replicas should lead. Draining is one, so
// that the transfers of Drain are urgent and a peer that is backing off accepts them.
func (n *Node) conditions() raftgroup.Conditions {
	return raftgroup.NotReady.If(!n.ready.Load()) | raftgroup.NotReady.If(n.draining.Load() || n.drained.Load()) |
		raftgroup.ReadsHung.If(n.reads.failing.Load()) | raftgroup.Probation.If(n.reads.probation.Load()) |
		raftgroup.WritesHung.If(n.repair.probe.failing.Load()) |
		raftgroup.SlowLinks.If(n.cluster.multiNode() && n.cluster.transport.SlowLinks())
}

// ReadsHung reports whether a read from the data directory has been in flight for about 3 s.
func (n *Node) ReadsHung() bool { return n.reads.hung.Load() }

// watchReads updates n.reads until the node is closed. It starts after the logs were opened.
func (n *Node) watchReads() {
	var lastHung time.Time
	workqueue.Repeat(n.running, readCheckInterval, nil, func() {
		r := &n.reads
		// A read has been in flight for up to one interval longer than the ticks show.
		r.hung.Store(r.watch.Tick()+1 >= int(readTimeout/readCheckInterval))
		switch {
		case r.hung.Load():
			lastHung = monotonic.Now()
			if !r.failing.Swap(true) && !r.probation.Load() {
				n.env.Logger.Warn("disk read is hung; avoiding leadership", "timeout", readTimeout)
			}
		case r.failing.Load() && monotonic.Since(lastHung) >= readRecovery:
			r.probation.Store(true)
			r.failing.Store(false)
		case r.probation.Load() && monotonic.Since(lastHung) >= readProbation:
			r.probation.Store(false)
			n.env.Logger.Info("disk reads have recovered; accepting leadership")
			n.announceStatus()
		}
	})
}

// announceStatus makes the peers read this node's status at once, and then return the leaderships
// that it prefers.
func (n *Node) announceStatus() {
	for _, p := range n.Peers() {
		n.cluster.transport.Notify(p.ID, notifyStatusChanged, nil)
	}
}

// Available reports whether a node is Up and serves clients, or is expected to at any moment.
func (n *Node) Available(node int32) bool {
	if !n.Up(node) {
		return false
	}
	status, recent := n.peers.recent(transport.NodeID(node))
	return !recent || !status.SlowStart
}
