package metadata

// This file holds the rules for partitions that have fewer replicas than they should. A restored
// partition starts with one replica, before the nodes for the others exist. Placement.Goal remembers
// its replication factor, and the metadata leader adds replicas with ordinary moves as nodes join.
// The internal topics of a cluster that reaches three nodes grow in the same way.

// internalReplication is the replication factor to which internal topics grow with their cluster.
const internalReplication = 3

// GrowsTo returns the replication factor that the partition has yet to reach, or 0 if it lacks no
// replicas. A partition that was recovered from a lost majority needs no Goal, because its lost
// replicas are still wanted.
func (p Placement) GrowsTo() int {
	if p.Forced.Replica != 0 {
		return max(p.Goal, len(p.Wanted))
	}
	return p.Goal
}

// GrowsTo is Placement().GrowsTo() without allocations.
func (p Partition) GrowsTo() int {
	if p.placement == nil {
		return 0
	}
	return p.placement.GrowsTo()
}

// FullISR returns the size of the ISR below which the partition is under-replicated. As in Kafka,
// the replicas that a move adds or removes do not count, unless the partition lacks them.
func (p Partition) FullISR() int {
	if p.placement == nil {
		return len(p.Replicas)
	}
	return max(p.GrowsTo(), min(len(p.placement.Voters), len(p.placement.Wanted)))
}

// MinISRCap returns the cap on min.insync.replicas of a topic's partition that lacks replicas, or 0
// if it lacks none. The cap is the replication factor, so acks=all may have to wait for further nodes.
//
// An internal topic waits only for the replicas that have a disk to go to. Otherwise a node that is
// left alone could end no transaction and commit no offset, even for topics that accept writes.
func (v *View) MinISRCap(topic ID, p Placement) int {
	if p.GrowsTo() == 0 {
		return 0
	}
	if t, exists := v.ByID(topic); !exists || !t.Internal() {
		return p.GrowsTo()
	}

	disks := 0
	for _, replica := range p.Wanted {
		if n, _ := v.Node(replica.Node()); n.Loss == "" {
			disks++
		}
	}
	return disks
}

// withGoal returns the partition with a Goal, unless it has that many replicas.
func (p Partition) withGoal(goal int) Partition {
	if goal <= p.ReplicationFactor() {
		return p
	}

	placement := p.Placement()
	placement.Goal = goal
	return p.WithPlacement(placement)
}

// lowerGoal limits the Goal to the wanted replicas. It starts a revision, so that a move that was
// planned for the old Goal is rejected.
func (p *Placement) lowerGoal() {
	p.Goal = min(p.Goal, len(p.Wanted))
	p.want(p.Wanted, nil)
	p.clearReachedGoal()
}

// clearReachedGoal waits until the group is settled, because a move can be canceled until then.
func (p *Placement) clearReachedGoal() {
	if p.Settled() && len(p.Voters) >= p.Goal {
		p.Goal = 0
	}
}

// growInternal raises an internal topic to three replicas when the cluster reaches three brokers.
func (e *edit) growInternal(t *Topic) {
	staying := e.StayingBrokers()
	if len(staying) != internalReplication {
		return
	}

	for i, partition := range t.Partitions {
		if partition.ReplicationFactor() >= internalReplication {
			continue
		}

		p := partition.Placement()
		if e.Version() >= Version4 {
			p.Goal = max(p.Goal, internalReplication)
		} else {
			// Older releases apply this command too, and they choose the nodes at once.
			nodes := make([]int32, internalReplication)
			for j := range nodes {
				nodes[j] = staying[(i+j)%internalReplication].ID
			}
			p.want(e.replicasOn(p, nodes), nil)
		}
		e.place(PartitionID{t.ID, int32(i)}, p)
	}
}
