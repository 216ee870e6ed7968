package fetch

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// followerCheckInterval is how often a long poll checks that its followers may still serve. A
// replica that stalls or leaves the ISR does not notify its watchers.
const followerCheckInterval = time.Second

// consumerRack is where a consumer is, as seen from this node (KIP-392). The zero value is a
// consumer without client.rack, which reads only from leaders.
type consumerRack struct {
	name  string
	local bool // this node is in the rack
	// listener is the consumer's, which a node must have to be named as its read replica.
	listener *request.Listener
}

func (h *Handler) consumerRack(name string, listener *request.Listener) consumerRack {
	local := name != "" && h.rackOf(h.Node.NodeID()) == name
	return consumerRack{name: name, local: local, listener: listener}
}

func (h *Handler) rackOf(node int32) string {
	b, _ := h.Node.Topics().Broker(node)
	return b.Rack
}

// preferredReplica returns the follower to which the leader sends a consumer in rack, or 0 if the
// leader serves it. The leader is stricter than servesAsFollower, so that no consumer goes back and
// forth.
func (p *fetchedPartition) preferredReplica(h *Handler, rack consumerRack, status *partition.Status) int32 {
	if rack.name == "" || rack.local || h.Config.NoFollowerFetching {
		return 0
	}

	// Below the compaction mark, a follower that has not cleaned yet would send the consumer back.
	if p.from < status.Compaction.Mark {
		return 0
	}

	// Each partition starts its search elsewhere, so that several replicas in a rack share the
	// load.
	for i := range status.InSync {
		at := (i + int(p.index)) % len(status.InSync)
		node := status.InSync[at].Node()
		lags := status.Current>>at&1 == 0
		if lags || h.rackOf(node) != rack.name || !h.Node.ServesAsFollower(node) ||
			h.LacksListener(node, rack.listener) {
			continue
		}

		known := h.Node.Leadership(p.topic.found, p.index)
		if !slices.Contains(known.Offline, node) && !slices.Contains(known.Corrupt, node) {
			return node
		}
	}
	return 0
}

// servesAsFollower reports whether the local replica hears from a leader that counts it as in sync,
// on a node that is fit to serve. A learner or a removed replica is not in the ISR.
func (p *fetchedPartition) servesAsFollower(h *Handler, status *partition.Status) bool {
	if !status.Following || !h.Node.ServesAsFollower(h.Node.NodeID()) {
		return false
	}

	known := h.Node.Leadership(p.topic.found, p.index)
	return known.Ready && int64(known.Epoch) == int64(status.Term) && slices.Contains(known.InSync, h.Node.NodeID())
}

// loadFollower is the rest of load on a follower. A follower may be behind, so it leaves every
// error that moves a consumer to the leader. An offset above its high watermark waits.
func (p *fetchedPartition) loadFollower(replica request.Partition, status *partition.Status) {
	if p.from < status.LogStart || p.from <= status.HighWatermark && p.diverges(replica) {
		p.code = errcode.NotLeaderOrFollower
		return
	}

	p.setOffsets(replica, status)
	p.logEnd = status.LogEnd
}

// finishLocal completes the plan for a consumer in this node's rack.
func (f *fetchCall) finishLocal(c *request.Call) {
	stopping := false
	select {
	case <-c.Stopping:
		stopping = true
	default:
	}

	for _, p := range f.partitions {
		p.endFollowerWait(stopping)
		p.findWayBack(f.handler, f.rack.listener)
	}
}

// endFollowerWait fails a partition whose follower is stopping, or has not committed the requested
// offset by the end of the wait.
func (p *fetchedPartition) endFollowerWait(stopping bool) {
	if !p.following || p.code != errcode.None {
		return
	}

	switch {
	case stopping:
		// franz-go would otherwise wait for this node's return.
		p.code = errcode.NotLeaderOrFollower
	case p.from <= p.highWatermark: // the follower can serve it
	case p.from <= p.logEnd:
		p.code = errcode.OffsetNotAvailable
	default:
		// The follower lacks even the records, so the offset may be wrong. Only the leader knows.
		p.code = errcode.NotLeaderOrFollower
	}
}

// findWayBack sets the leader that a failed partition names as its preferred read replica. After
// the error alone, franz-go would stay at this node until the leader changes. A follower that is cut
// off names the last leader that it knew.
func (p *fetchedPartition) findWayBack(h *Handler, listener *request.Listener) {
	if p.topic.found == nil || !p.following && p.code != errcode.NotLeaderOrFollower && p.code != errcode.StorageError {
		return
	}

	leader := p.lastLeader
	if known := h.Node.Leadership(p.topic.found, p.index); known.Ready {
		leader = known.Leader
	}
	if leader != h.Node.NodeID() && !h.LacksListener(leader, listener) {
		p.wayBack = leader
	}
}

// reloadFollowers makes the next plan check the partitions that this node follows.
func (f *fetchCall) reloadFollowers() {
	for _, p := range f.partitions {
		p.loaded = p.loaded && !p.following
	}
}
