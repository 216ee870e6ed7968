package localreplicas

import (
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Members holds the local replicas of replicated Raft groups, which exchange messages and are
// ticked. It is safe for concurrent use.
type Members struct {
	// Scheduler ticks the partitions. The metadata group never sleeps: it confirms the leases.
	Scheduler raftgroup.Scheduler
	// Backlog limits the appends that the partitions have received and not yet written.
	Backlog raftgroup.BacklogBudget

	mu      sync.RWMutex
	byGroup map[raftid.Group]member
}

type member struct {
	id      raftid.Replica
	replica raftgroup.Member
}

// NewMembers returns an empty set whose Backlog has the given limit.
func NewMembers(backlogBytes int64) *Members {
	return &Members{
		Backlog: raftgroup.BacklogBudget{Limit: backlogBytes},
		byGroup: make(map[raftid.Group]member),
	}
}

// Add makes r the local replica of a Raft group. The Manager removes it when it closes it.
func (m *Members) Add(g raftid.Group, id raftid.Replica, r raftgroup.Member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.byGroup[g] = member{id: id, replica: r}
}

func (m *Members) remove(g raftid.Group) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.byGroup, g)
}

// Get returns the local replica of a Raft group.
func (m *Members) Get(g raftid.Group) (raftgroup.Member, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	found, ok := m.byGroup[g]
	return found.replica, ok
}

// Addressee is like Get, but fails unless the replica has the given ID. A Raft group keeps sending
// to a replaced replica until it has removed that member.
func (m *Members) Addressee(g raftid.Group, id raftid.Replica) (raftgroup.Member, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	found, ok := m.byGroup[g]
	return found.replica, ok && found.id == id
}

// All returns the replicas in no particular order.
func (m *Members) All() (all []raftgroup.Member) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, found := range m.byGroup {
		all = append(all, found.replica)
	}
	return all
}
