package node

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// tickInterval is the duration of a Raft tick. The election timeout is 10 to 20 ticks.
const tickInterval = 100 * time.Millisecond

// memberSet holds the local replicas of multi-voter Raft groups, which exchange messages and are
// ticked.
type memberSet struct {
	mu      sync.RWMutex
	byGroup map[seglog.GroupID]raftgroup.Member
	ids     map[seglog.GroupID]seglog.ReplicaID
	list    []raftgroup.Member // cached values of byGroup; nil after a change
}

func (m *memberSet) init() {
	m.byGroup, m.ids = make(map[seglog.GroupID]raftgroup.Member), make(map[seglog.GroupID]seglog.ReplicaID)
}

func (m *memberSet) add(g seglog.GroupID, id seglog.ReplicaID, r raftgroup.Member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.byGroup[g], m.ids[g], m.list = r, id, nil
}

func (m *memberSet) remove(g seglog.GroupID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.byGroup, g)
	delete(m.ids, g)
	m.list = nil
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

// all returns all members. The caller must not modify the slice.
func (m *memberSet) all() []raftgroup.Member {
	m.mu.RLock()
	list := m.list
	m.mu.RUnlock()
	if list != nil {
		return list
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.list == nil {
		m.list = slices.Collect(maps.Values(m.byGroup))
	}
	return m.list
}

// tick ticks all members until stop is closed. Ticks missed while the process was paused are
// dropped: a burst would make every follower of a healthy leader campaign.
func (n *Node) tick(stop <-chan struct{}) {
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}
		n.flushers.Tick()
		for _, r := range n.members.all() {
			r.Tick()
		}
	}
}
