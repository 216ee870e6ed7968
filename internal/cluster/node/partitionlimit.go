package node

import "sync"

// room is how many partitions more this node can have open. A partition that cannot be opened, for want of file
// descriptors, ends the process, and every start after it: so this node creates no topic that has more replicas here than
// there is room for. A topic that another node creates is opened all the same.
//
// Invariant: left is the bound without the replicas of the topics that there are, and without promised.
type partitionLimit struct {
	mu        sync.Mutex
	remaining int
	reserved  map[[16]byte]int // to topics that are being created, or get more partitions, by their ids
}

func (r *partitionLimit) init(partitionsMax int) {
	r.remaining, r.reserved = partitionsMax, make(map[[16]byte]int)
}

// free is how many partitions more there is room for, not below 0.
func (r *partitionLimit) available() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.remaining, 0)
}

func (r *partitionLimit) has(partitions int) bool { return partitions <= r.available() }

// take takes room for the partitions of a topic that is about to be created, or about to get more, if there is any and nobody
// has done so for this topic.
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

// giveBack gives back what was taken for partitions that are not going to be created.
func (r *partitionLimit) release(topic [16]byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remaining += r.reserved[topic]
	delete(r.reserved, topic)
}

// fill counts the partitions of a topic that are created, whether room was taken for it here or not.
func (r *partitionLimit) commit(topic [16]byte, partitions int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remaining += r.reserved[topic] - partitions
	delete(r.reserved, topic)
}

// empty gives back the room of partitions that are deleted.
func (r *partitionLimit) free(partitions int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remaining += partitions
}
