package admin

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// resolveKept returns the node that the operator has chosen for each partition.
func (r *recovery) resolveKept(keep []adminapi.KeptReplica) (map[metadata.PartitionID]int32, error) {
	kept := map[metadata.PartitionID]int32{}
	for _, k := range keep {
		t, ok := r.View.ByName(k.Topic)
		if !ok || k.Partition < 0 || int(k.Partition) >= len(t.Partitions) {
			return nil, fmt.Errorf("%w: there is no partition %d of topic %.300q; see `oncemq topic list`", metadata.ErrCannotRecover, k.Partition, k.Topic)
		}
		id := metadata.PartitionID{Topic: t.ID, Partition: k.Partition}
		switch replica, ok := replicaOnNode(r.Replicas[id], k.Node); {
		case !ok:
			return nil, fmt.Errorf("%w: node %d has no surviving replica of %s/%d; leave out --keep to see the choices",
				metadata.ErrCannotRecover, k.Node, t.Name, k.Partition)
		case replica.Offline && replica.Fault&leadertable.Corrupt == 0:
			return nil, fmt.Errorf("%w: the replica of %s/%d on node %d is offline but not corrupt; that node's log says why",
				metadata.ErrCannotRecover, t.Name, k.Partition, k.Node)
		case cmp.Or(kept[id], k.Node) != k.Node:
			return nil, fmt.Errorf("%w: --keep names two nodes for %s/%d", metadata.ErrCannotRecover, t.Name, k.Partition)
		}
		kept[id] = k.Node
	}
	return kept, nil
}

// decide chooses the outcome of each partition that cannot elect a leader, and of those in kept
// that cannot repair themselves. epoch returns the highest leader epoch that clients may have seen.
func (r *recovery) decide(kept map[metadata.PartitionID]int32, epoch func(*metadata.Partition) batch.Term) {
	loads := r.View.Loads()
	r.planned = map[metadata.PartitionID]recoveredPartition{}
	for _, t := range r.View.All() {
		for i := range t.Partitions {
			id, placement := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}, t.Partitions[i].Placement()
			replicas := r.Replicas[id]
			members := survey.NewestMembers(placement, replicas)
			chosen, isChosen := replicaOnNode(replicas, kept[id])
			if members.HasMajority(replicas, leadertable.Fault.Intact) || !isChosen && members.HasMajority(replicas, leadertable.Fault.Votes) {
				continue
			}
			p := recoveredPartition{Survivor: metadata.Survivor{PartitionID: id, Revision: placement.Revision, Term: epoch(&t.Partitions[i])}}
			switch offline := slices.IndexFunc(replicas, func(s survey.Replica) bool { return members.IsBlockedBy(s, replicas) }); {
			case isChosen:
				p.goOnWith(t, chosen, r.stableOffset(chosen))
				p.warning = warnIfBehind(chosen, replicas)
			case offline >= 0:
				p.outcome, p.Node = adminapi.RecoveryBlocked, replicas[offline].ID.Node()
				p.remedy = adviseOnBlocked(t, id.Partition, members, replicas, replicas[offline])
			case len(replicas) == 0:
				p.outcome, p.Node = adminapi.RecoveryEmpty, r.leastLoaded(loads)
				loads.Add([]int32{p.Node}, 1)
			default:
				newest := newestReplica(replicas)
				p.goOnWith(t, newest, r.stableOffset(newest))
			}
			for _, s := range replicas {
				p.Term = max(p.Term, s.Term)
			}
			r.partitions = append(r.partitions, p)
			r.planned[id] = p
		}
	}
}

// goOnWith makes a replica the survivor. Its records below stable cannot be lost.
func (p *recoveredPartition) goOnWith(t *metadata.Topic, s survey.Replica, stable batch.Offset) {
	p.outcome, p.Node = adminapi.RecoveryForced, s.ID.Node()
	p.lostFrom, p.next = stable, s.Next
	if s.Offline {
		p.outcome, p.remedy = adminapi.RecoveryCorrupt, repairadvice.AcceptLoss(t.Name, p.Partition, p.Node)
	} else if s.Fault&leadertable.Corrupt != 0 {
		p.remedy = "the replica that goes on is corrupt, which may cost earlier records too; if `oncemq cluster status` keeps saying so, " +
			repairadvice.AcceptLoss(t.Name, p.Partition, p.Node)
	}
}

// warnIfBehind names the committed records that another replica has beyond the end of the chosen
// one. An offline replica reports no log, so it may lack any record of one that runs.
func warnIfBehind(chosen survey.Replica, replicas []survey.Replica) string {
	if newest := newestReplica(replicas); chosen.Offline && !newest.Offline {
		return fmt.Sprintf("keeping the corrupt replica on node %d deletes the one on node %d, which is running and has the offsets below %d",
			chosen.ID.Node(), newest.ID.Node(), newest.Next)
	}
	ahead := chosen
	for _, s := range replicas {
		if s.HighWatermark > ahead.HighWatermark {
			ahead = s
		}
	}
	if chosen.Offline || ahead.HighWatermark <= chosen.Next {
		return ""
	}
	return fmt.Sprintf("keeping node %d loses the committed offsets %d to %d, which node %d has",
		chosen.ID.Node(), chosen.Next, ahead.HighWatermark-1, ahead.ID.Node())
}

// adviseOnBlocked prefers a voter that runs to the offline replica, because the plan can say what
// that choice loses.
func adviseOnBlocked(t *metadata.Topic, partition int32, members survey.Members, replicas []survey.Replica, offline survey.Replica) string {
	node := offline.ID.Node()
	running := slices.DeleteFunc(slices.Clone(replicas), func(s survey.Replica) bool { return s.Offline || !members.Votes(s.ID) })
	removeCause := fmt.Sprintf("remove the cause that the log of node %d names, and run this command again", node)
	switch corrupt := offline.Fault&leadertable.Corrupt != 0; {
	case corrupt && len(running) == 0:
		return repairadvice.OnCorrupt(t, partition, node)
	case corrupt:
		return repairadvice.Keep(t.Name, partition, newestReplica(running).ID.Node())
	case len(running) == 0:
		return removeCause
	}
	return removeCause + "; as a last resort, " + repairadvice.Keep(t.Name, partition, newestReplica(running).ID.Node())
}

func replicaOnNode(replicas []survey.Replica, node int32) (survey.Replica, bool) {
	if at := slices.IndexFunc(replicas, func(s survey.Replica) bool { return s.ID.Node() == node }); at >= 0 {
		return replicas[at], true
	}
	return survey.Replica{}, false
}

// newestReplica returns the replica with the newest log, and of several the one with the fewest
// faults. An offline replica reports no log.
func newestReplica(replicas []survey.Replica) survey.Replica {
	return slices.MaxFunc(replicas, func(a, b survey.Replica) int { return cmp.Or(a.End.Compare(b.End), cmp.Compare(b.Fault, a.Fault)) })
}

// leastLoaded returns the surviving broker with the fewest replicas.
func (r *recovery) leastLoaded(loads metadata.Loads) (best int32) {
	for _, b := range r.View.Brokers() {
		node, _ := r.View.Node(b.ID)
		if node.Loss == "" && !slices.Contains(r.lost, b.ID) && (best == 0 || loads[b.ID].Replicas < loads[best].Replicas) {
			best = b.ID
		}
	}
	return best
}
