package node

import (
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// tickInterval is the duration of a Raft tick. The election timeout is 10 to 20 ticks.
const tickInterval = 100 * time.Millisecond

// memberSet holds the local replicas of replicated Raft groups, which exchange messages and are
// ticked.
type memberSet struct {
	mu      sync.RWMutex
	byGroup map[seglog.GroupID]raftgroup.Member
	ids     map[seglog.GroupID]seglog.ReplicaID

	// scheduler ticks the partitions. The metadata group never sleeps: it confirms the leases.
	scheduler raftgroup.Scheduler
	// backlog limits the appends that the partitions have received and not yet written.
	backlog raftgroup.BacklogBudget

	throttledSenders throttledSenders
}

func (m *memberSet) init(backlogBytes int64) {
	m.backlog.Limit = backlogBytes
	m.byGroup, m.ids = make(map[seglog.GroupID]raftgroup.Member), make(map[seglog.GroupID]seglog.ReplicaID)
}

func (m *memberSet) add(g seglog.GroupID, id seglog.ReplicaID, r raftgroup.Member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.byGroup[g], m.ids[g] = r, id
}

func (m *memberSet) remove(g seglog.GroupID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.byGroup, g)
	delete(m.ids, g)
}

func (m *memberSet) get(g seglog.GroupID) (raftgroup.Member, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	r, ok := m.byGroup[g]
	return r, ok
}

// addressee is like get, but fails unless the replica has the given ID. A Raft group keeps sending
// to a replaced replica until it has removed that member.
func (m *memberSet) addressee(g seglog.GroupID, id seglog.ReplicaID) (raftgroup.Member, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	r, ok := m.byGroup[g]
	return r, ok && m.ids[g] == id
}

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
		if r, ok := n.members.get(metadataGroup); ok {
			r.Tick()
		}
		live, peers = n.cluster.transport.AppendLive(live[:0]), peers[:0]
		for _, p := range live {
			peers = append(peers, raftgroup.LivePeer{Node: uint32(p.Node), Process: p.Process})
		}

		// Each stage of a filling disk stops other leaders, so each must wake those that sleep.
		disk := raftgroup.DiskLow.If(n.DiskFull()) | raftgroup.DiskFull.If(n.OffsetsHeadroom() <= 0)
		n.members.scheduler.Tick(peers, n.conditions()|disk|raftgroup.MetadataStale.If(!n.client.LeaseValid()))
	}
}

// isLocal reports whether a replica ID belongs to this node, on this disk or an earlier one.
func (n *Node) isLocal(r seglog.ReplicaID) bool { return r.Node() == n.NodeID() }

// newestOn returns the highest of the replica IDs that belong to a node, or 0.
func newestOn(replicas []seglog.ReplicaID, node int32) (newest seglog.ReplicaID) {
	for _, r := range replicas {
		if r.Node() == node {
			newest = max(newest, r)
		}
	}
	return newest
}
