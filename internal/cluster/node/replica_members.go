package node

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// tickInterval is the duration of a Raft tick. The election timeout is 10 to 20 ticks.
const tickInterval = 100 * time.Millisecond

// tick ticks the metadata group and the partitions that are awake until stop is closed. Ticks
// missed while the process was paused are dropped: a burst would make every follower of a healthy
// leader campaign.
func (n *Node) tick(stop <-chan struct{}) {
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	var live []transport.Liveness
	var peers []raftgroup.LivePeer
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}
		n.flushers.Tick()
		if r, ok := n.members.Get(metadataGroup); ok {
			r.Tick()
		}
		live, peers = n.cluster.transport.AppendLive(live[:0]), peers[:0]
		for _, p := range live {
			peers = append(peers, raftgroup.LivePeer{Node: uint32(p.Node), Process: p.Process})
		}

		// Each stage of a filling disk stops other leaders, so each must wake those that sleep.
		disk := raftgroup.DiskLow.If(n.DiskFull()) | raftgroup.DiskFull.If(n.OffsetsHeadroom() <= 0)
		n.members.Scheduler.Tick(peers, n.conditions()|disk|raftgroup.MetadataStale.If(!n.client.LeaseValid()))
	}
}

// isLocal reports whether a replica ID belongs to this node, on this disk or an earlier one.
func (n *Node) isLocal(r raftid.Replica) bool { return r.Node() == n.NodeID() }
