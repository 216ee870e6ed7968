package localreplicas

import "sync"

// Limit counts how many more replicas this node may have. The node creates no topic whose
// local replicas exceed the limit, and other nodes check it too. Topics that
// exceed it anyway, because several nodes created them at once, are opened regardless.
//
// Invariant: remaining is the limit minus the existing replicas and the reservations.
type Limit struct {
	mu        sync.Mutex
	remaining int
	reserved  map[[16]byte]int // by ID of a topic that is being created or extended
}

// NewLimit returns the limit of a node without replicas.
func NewLimit(replicasMax int) *Limit {
	return &Limit{remaining: replicasMax, reserved: make(map[[16]byte]int)}
}

// Available returns the number of replicas that can still be added, at least 0.
func (l *Limit) Available() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.remaining, 0)
}

// Reserve reserves capacity for a topic's new replicas. It fails if there is too little, or if the
// topic already has a reservation.
func (l *Limit) Reserve(topic [16]byte, partitions int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, taken := l.reserved[topic]; taken || partitions > max(l.remaining, 0) {
		return false
	}
	l.reserved[topic] = partitions
	l.remaining -= partitions
	return true
}

// Release cancels a topic's reservation, if it has one.
func (l *Limit) Release(topic [16]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remaining += l.reserved[topic]
	delete(l.reserved, topic)
}

// commit counts a topic's new replicas in place of its reservation, if it has one.
func (l *Limit) commit(topic [16]byte, partitions int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remaining += l.reserved[topic] - partitions
	delete(l.reserved, topic)
}

// free returns the capacity of deleted replicas.
func (l *Limit) free(partitions int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remaining += partitions
}
