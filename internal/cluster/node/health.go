package node

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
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
// with the other partitions of its request, and an allowance of the memory for responses.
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
		raftgroup.WritesHung.If(n.repair.probe.Failing()) |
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

// ServesAsFollower reports whether consumers should read from a node's followers: the node is
// available, is neither drained nor shutting down, and its reads do not hang.
//
// A peer is avoided for its whole probation, so that no consumer is sent to a node that rejects it.
func (n *Node) ServesAsFollower(node int32) bool {
	switch {
	case !n.cluster.multiNode() || n.avoidsLeadership(node):
		return false
	case node == n.NodeID():
		return !n.draining.Load() && !n.reads.failing.Load()
	}
	status, recent := n.peers.Recent(transport.NodeID(node))
	return n.Available(node) && !n.leaders.Draining(uint32(node)) && (!recent || !status.ReadsHung)
}

// CatchingUp returns a line that counts the partitions whose ISR this node has yet to rejoin, or ""
// if there is none. While there is one, stopping another node may make it unavailable.
//
// A partition without a leader counts only while a majority of its voters runs, so that an election
// is about to end the wait. An offline replica does not count, because it does not catch up.
func (n *Node) CatchingUp() string {
	behind := 0
	for _, t := range n.Topics().All() {
		for i := range t.Partitions {
			voters := t.Partitions[i].Placement().Voters
			if len(voters) > 1 && slices.ContainsFunc(voters, n.isLocal) && n.isBehind(n.Leadership(t, int32(i)), metadata.NodesOf(voters)) {
				behind++
			}
		}
	}
	switch behind {
	case 0:
		return ""
	case 1:
		return "not in the ISR of 1 partition yet"
	}
	return fmt.Sprintf("not in the ISR of %d partitions yet", behind)
}

func (n *Node) isBehind(known Leadership, voters []int32) bool {
	switch {
	case slices.Contains(known.Offline, n.NodeID()):
		return false
	case known.Ready:
		return !slices.Contains(known.InSync, n.NodeID())
	}
	running := 0
	for _, node := range voters {
		if n.Up(node) && !slices.Contains(known.Offline, node) {
			running++
		}
	}
	return running > len(voters)/2
}

// MissingRedundancy returns a line that says in how many Raft groups a voter on an earlier disk of
// this node has not been replaced yet, or "" if there is none. Stopping another node meanwhile
// would cost those groups their majority.
func (n *Node) MissingRedundancy() string {
	if n.dir.Identity.Admitted() == metadata.FirstIncarnation {
		return ""
	}
	retired := func(r raftid.Replica) bool {
		return n.isLocal(r) && metadata.IncarnationOf(r) < n.dir.Identity.Admitted()
	}
	missing := func(p metadata.Placement) bool { // a forced group has dropped the retired voter already
		return slices.ContainsFunc(p.Voters, retired) ||
			p.Forced.Replica != 0 && slices.ContainsFunc(p.Wanted, n.isLocal) && !slices.ContainsFunc(p.Voters, n.isLocal)
	}
	view, partitions := n.Topics(), 0
	for _, t := range view.All() {
		for _, p := range t.Partitions {
			if !p.Settled() && missing(p.Placement()) {
				partitions++
			}
		}
	}
	const line = "rebuilding the replicas of this node's previous disk; not voting yet in "
	switch quorum, _ := view.Placement(metadata.MetadataGroup); {
	case partitions == 1:
		return line + "1 partition"
	case partitions > 1:
		return fmt.Sprintf("%s%d partitions", line, partitions)
	case missing(quorum):
		return line + "the metadata group"
	}
	return ""
}
