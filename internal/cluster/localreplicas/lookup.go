package localreplicas

import (
	"iter"
	"maps"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Find returns the slot of a partition, which need not have a replica on this node.
func (m *Manager) Find(topic [16]byte, index int32) (Slot, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	sets := m.topics[topic]
	at := sort.Search(len(sets), func(i int) bool { return index < sets[i].end() })
	if index < 0 || at == len(sets) {
		return Slot{}, false
	}
	return sets[at].slot(index), true
}

// Replica returns the local replica of a partition. ok is false if there is none or it is not open
// yet.
func (m *Manager) Replica(topic [16]byte, index int32) (r *partition.Replica, ok bool) {
	if slot, found := m.Find(topic, index); found {
		r = slot.Replica()
	}
	return r, r != nil
}

// ReplicaID returns the ID of a partition's local replica, which may be offline or still opening,
// or 0 if there is none.
func (m *Manager) ReplicaID(id metadata.PartitionID) raftid.Replica {
	if slot, ok := m.Find(id.Topic, id.Partition); ok {
		return raftid.Replica(slot.state().id.Load())
	}
	return 0
}

// Status returns the status of the result of Replica.
func (m *Manager) Status(id metadata.PartitionID) (_ partition.Status, ok bool) {
	if r, open := m.Replica(id.Topic, id.Partition); open {
		return r.Status(), true
	}
	return partition.Status{}, false
}

// Sets returns the sets of all topics that are not deleted.
func (m *Manager) Sets() []*Set {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(m.topics))...)
}

// Slots yields the slots that have or are to get a replica on this node.
func (m *Manager) Slots() iter.Seq[Slot] {
	return func(yield func(Slot) bool) {
		for _, set := range m.Sets() {
			for slot := range set.Slots() {
				if !yield(slot) {
					return
				}
			}
		}
	}
}

// Replicas returns the replicas that are open.
func (m *Manager) Replicas() []*partition.Replica {
	var list []*partition.Replica
	for slot := range m.Slots() {
		if r := slot.Replica(); r != nil {
			list = append(list, r)
		}
	}
	return list
}
