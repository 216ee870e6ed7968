package node

import (
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// pendingPartitions counts the partitions that this node has assigned but that are not in the
// metadata yet. Without it, topics that are created concurrently would all go to the same nodes.
type pendingPartitions struct {
	// assigning is held from reading the loads until the new partitions are counted.
	assigning sync.Mutex

	mu    sync.Mutex
	loads metadata.Loads
}

func (p *pendingPartitions) add(partitions [][]int32, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, replicas := range partitions {
		p.loads.Add(replicas, n)
	}
}

// remove stops counting partitions from assignPending.
func (p *pendingPartitions) remove(partitions [][]int32) { p.add(partitions, -1) }

// addTo adds the pending partitions to loads, and returns it.
func (p *pendingPartitions) addTo(loads metadata.Loads) metadata.Loads {
	p.mu.Lock()
	defer p.mu.Unlock()
	for node, pending := range p.loads {
		loads[node] = metadata.Load{Replicas: loads[node].Replicas + pending.Replicas, Leaders: loads[node].Leaders + pending.Leaders}
	}
	return loads
}

// assignPending is assign for partitions that this node has capacity for. They are pending until
// the caller passes them to pendingPartitions.remove.
func (n *Node) assignPending(t NewTopic) ([][]int32, error) {
	n.pending.assigning.Lock()
	defer n.pending.assigning.Unlock()
	partitions, err := n.assign(n.Topics(), t)
	if err != nil {
		return nil, err
	}
	if err := n.checkCapacity(t.Name, partitions); err != nil {
		return nil, err
	}
	n.pending.add(partitions, 1)
	return partitions, nil
}

// assign returns the replica assignment of new partitions, balanced against the existing and the
// pending ones.
func (n *Node) assign(view *metadata.View, t NewTopic) ([][]int32, error) {
	if err := n.checkReplicas(t, view.Brokers()); err != nil || t.Assignment != nil {
		return t.Assignment, err
	}
	replication := n.replication(t)
	brokers := slices.DeleteFunc(slices.Clone(view.Brokers()), func(b metadata.Broker) bool { return !n.Up(b.ID) })
	if len(brokers) < int(replication) {
		brokers = view.Brokers() // nodes that are down create their replicas when they return
	}
	return metadata.Assign(brokers, n.pending.addTo(view.Loads()), t.Partitions, replication)
}
