package metadata

// This file holds the rules for partitions that have fewer replicas than they should. A restored
// partition starts with one replica, before the nodes for the others exist. Placement.Goal remembers
// its replication factor, and the metadata leader adds replicas with ordinary moves as nodes join.
//
// A cluster that reaches three nodes gives a Goal to its internal topics, and to the partitions
// whose replication factor is Placement.Provisional. They get none earlier, because a small cluster
// is not under-replicated, and two replicas are available less often than one.

// DefaultReplication is the replication factor of a topic for which nobody has chosen one, in a
// cluster with enough nodes.
const DefaultReplication = 3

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

// Provisional is Placement().Provisional without allocations.
func (p Partition) Provisional() bool { return p.placement != nil && p.placement.Provisional }

// GrowsBeyond reports whether the partition would get more replicas than a factor without an
// operator, now or in a larger cluster. An operator who chooses that factor needs Move.LowersGoal.
func (p Placement) GrowsBeyond(factor int) bool {
	return factor < p.Goal || p.Provisional && factor < DefaultReplication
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
//
// A partition that grows with its cluster has lost no replica, and does not wait either. A new node
// would otherwise stop its writes for as long as the copy takes.
func (v *View) MinISRCap(topic ID, p Placement) int {
	if p.GrowsTo() == 0 || p.Provisional && p.Goal == DefaultReplication && p.Forced.Replica == 0 {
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

// withProvisionalFactor returns a new partition that grows with its cluster, unless it has the default
// number of replicas. The third node may have joined since the partition was planned.
func (v *View) withProvisionalFactor(p Partition) Partition {
	if p.ReplicationFactor() >= DefaultReplication {
		return p
	}

	placement := p.Placement()
	placement.Provisional = true
	if v.fitsDefaultReplication() {
		placement.Goal = max(placement.Goal, DefaultReplication)
	}
	return p.WithPlacement(placement)
}

func (v *View) fitsDefaultReplication() bool { return len(v.StayingBrokers()) >= DefaultReplication }

// lowerGoal limits the Goal to the wanted replicas, which an operator has chosen. It starts a
// revision, so that a move that was planned for the old Goal is rejected.
func (p *Placement) lowerGoal() {
	p.Goal = min(p.Goal, len(p.Wanted))
	p.Provisional = false
	p.want(p.Wanted, nil)
	p.clearReachedGoal()
}

// clearReachedGoal waits until the group is settled, because a move can be canceled until then.
func (p *Placement) clearReachedGoal() {
	if p.Settled() && len(p.Voters) >= p.Goal {
		p.Goal = 0
		p.Provisional = p.Provisional && len(p.Voters) < DefaultReplication
	}
}

// growProvisional gives a Goal to the partitions with a provisional replication factor, if the
// cluster has the nodes for it.
func (e *edit) growProvisional() {
	if e.Version() < Version6 || !e.fitsDefaultReplication() {
		return
	}

	for _, t := range e.All() {
		for i, partition := range t.Partitions {
			if !partition.Provisional() {
				continue
			}
			id := PartitionID{t.ID, int32(i)}
			if p, _ := e.current(id); p.Goal < DefaultReplication {
				p.Goal = DefaultReplication
				e.place(id, p)
			}
		}
	}
}

// assumeProvisional marks the partitions of a cluster that goes from the View old to Version6.
//
// Earlier versions do not record who chose a replication factor. In a small cluster, the safe guess
// is that its size did. A larger cluster had room for more replicas, so its factors stay.
func (e *edit) assumeProvisional(old *View) {
	if old.Version() >= Version6 || e.Version() < Version6 || old.fitsDefaultReplication() {
		return
	}

	for _, t := range e.All() {
		for i := range t.Partitions {
			id := PartitionID{t.ID, int32(i)}
			if p, _ := e.current(id); !t.Internal() && max(len(p.Wanted), p.Goal) < DefaultReplication {
				p.Provisional = true
				e.place(id, p)
			}
		}
	}
}

// growInternal raises an internal topic to three replicas when the cluster reaches three brokers.
func (e *edit) growInternal(t *Topic) {
	staying := e.StayingBrokers()
	if len(staying) != DefaultReplication {
		return
	}

	for i, partition := range t.Partitions {
		if partition.ReplicationFactor() >= DefaultReplication {
			continue
		}

		p := partition.Placement()
		if e.Version() >= Version4 {
			p.Goal = max(p.Goal, DefaultReplication)
		} else {
			// Older releases apply this command too, and they choose the nodes at once.
			nodes := make([]int32, DefaultReplication)
			for j := range nodes {
				nodes[j] = staying[(i+j)%DefaultReplication].ID
			}
			p.want(e.replicasOn(p, nodes), nil)
		}
		e.place(PartitionID{t.ID, int32(i)}, p)
	}
}
