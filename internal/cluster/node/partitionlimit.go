package node

import "sync"

// partitionLimit counts how many more replicas this node may have. The node creates no topic whose
// local replicas exceed the limit, and other nodes check it too (assign.go). Topics that exceed it
// anyway, because several nodes created them at once, are opened regardless.
//
// Invariant: remaining is the limit minus the existing replicas and the reservations.
type partitionLimit struct {
	mu        sync.Mutex
	remaining int
	reserved  map[[16]byte]int // by ID of a topic that is being created or extended
}

func (r *partitionLimit) init(partitionsMax int) {
	r.remaining, r.reserved = partitionsMax, make(map[[16]byte]int)
}

// available returns the number of replicas that can still be added, at least 0.
func (r *partitionLimit) available() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.remaining, 0)
}

// reserve reserves capacity for a topic's new replicas. It fails if there is too little, or if the
// topic already has a reservation.
func (r *partitionLimit) reserve(topic [16]byte, partitions int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, taken := r.reserved[topic]; taken || partitions > max(r.remaining, 0) {
		return false
	}
	r.reserved[topic] = partitions
	r.remaining -= partitions
	return true
}

// release cancels a topic's reservation, if it has one.
func (r *partitionLimit) release(topic [16]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remaining += r.reserved[topic]
	delete(r.reserved, topic)
}

// commit counts a topic's new replicas in place of its reservation, if it has one.
func (r *partitionLimit) commit(topic [16]byte, partitions int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remaining += r.reserved[topic] - partitions
	delete(r.reserved, topic)
}

// free returns the capacity of deleted replicas.
func (r *partitionLimit) free(partitions int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remaining += partitions
}
