package metadata

import (
	"cmp"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// FirstIncarnation is the incarnation of every replica at Version1, and of the founders' disks.
const FirstIncarnation = 1

// ReplicaID returns the ID of a replica on a node. An incarnation is used at most once for a Raft
// group and node, so a replica that has lost its state never votes again.
func ReplicaID(node int32, incarnation uint32) raftid.Replica {
	return raftid.Replica(node)<<32 | raftid.Replica(incarnation)
}

// IncarnationOf returns the incarnation of a replica.
func IncarnationOf(replica raftid.Replica) uint32 { return uint32(replica) }

// NodesOf returns the nodes of replicas in their order, each once.
func NodesOf(replicas []raftid.Replica) []int32 {
	nodes := make([]int32, 0, len(replicas))
	for _, r := range replicas {
		if !slices.Contains(nodes, r.Node()) {
			nodes = append(nodes, r.Node())
		}
	}
	return nodes
}

// PartitionID names a Raft group by its topic's ID and its index. The zero value is the metadata
// group.
type PartitionID struct {
	Topic     ID    `json:"topic,omitzero"`
	Partition int32 `json:"partition,omitempty"`
}

// MetadataGroup names the metadata group.
var MetadataGroup PartitionID

// Placement says where a Raft group's replicas should be, and where its leader last reported them.
// Its slices must not be modified. All but Wanted and Previous are ascending.
type Placement struct {
	// Initial are the voters of the group's initial snapshot, from which every replica starts.
	Initial []raftid.Replica `json:"initial"`
	// Wanted are the voters that the group should have, preferred leader first. Observers are the
	// learners that it should keep: in the metadata group, one on every other node.
	Wanted    []raftid.Replica `json:"wanted"`
	Observers []raftid.Replica `json:"observers,omitempty"`
	// Revision counts the changes of Wanted and Observers.
	Revision uint64 `json:"revision,omitempty"`

	// Voters and Learners are the members as of the log entry Index, which the leader reported
	// while it knew the revision Reported.
	Voters   []raftid.Replica `json:"voters"`
	Learners []raftid.Replica `json:"learners,omitempty"`
	Index    raftid.Index     `json:"index,omitempty"`
	Reported uint64           `json:"reported,omitempty"`
	// The group may have followed the revisions between Reported and Revision in part. Interim are
	// the voters that those wanted besides Voters, and Fewest is the least number of voters that one
	// of them wanted, or 0 if none wanted fewer than Voters.
	Interim []raftid.Replica `json:"interim,omitempty"`
	Fewest  int              `json:"fewest,omitempty"`

	// Live are the replicas without a tombstone: all that are wanted or may be members. Lost are
	// those among them that never run again, because their disk was replaced or they are rebuilt.
	Live []raftid.Replica `json:"live"`
	Lost []raftid.Replica `json:"lost,omitempty"`

	// Previous are the wanted nodes before the reassignment in progress, or nil if there is none.
	Previous []int32 `json:"previous,omitempty"`
	// Reason is why that reassignment was started.
	Reason Reason `json:"reason,omitempty"`
	// Pinned means that an operator chose the nodes, so balancing leaves them alone.
	Pinned bool `json:"pinned,omitempty"`
	// Forced is set from the recovery of a lost majority until the group is settled again.
	Forced Forced `json:"forced,omitzero"`
	// Goal is the replication factor to which a partition grows without an operator. It is 0 once
	// the partition has settled with that many voters, and below Version4.
	Goal int `json:"goal,omitempty"`
	// Provisional means that the partition has fewer than DefaultReplication replicas only because
	// its cluster was small. It gets that Goal once the cluster has the nodes. It needs Version6.
	Provisional bool `json:"provisional,omitempty"`
}

// initialPlacement returns the placement of a new Raft group.
func initialPlacement(voters []raftid.Replica) Placement {
	initial := sorted(voters)
	return Placement{Initial: initial, Wanted: voters, Voters: initial, Live: initial}
}

// Settled reports whether the group is known to have exactly the wanted members.
func (p Placement) Settled() bool {
	return p.Reported == p.Revision && slices.Equal(p.Learners, p.Observers) && len(p.Voters) == len(p.Wanted) &&
		!slices.ContainsFunc(p.Wanted, func(r raftid.Replica) bool { return !slices.Contains(p.Voters, r) })
}

// FirstUnpinned returns the index of the first partition that no operator has placed, or else 0.
// That partition stands for a topic that is kept together.
func (t *Topic) FirstUnpinned() int {
	return max(slices.IndexFunc(t.Partitions, func(p Partition) bool { return p.placement == nil || !p.placement.Pinned }), 0)
}

// Repairing reports whether the group may still have a member that never runs again.
func (p Placement) Repairing() bool { return len(p.Lost) > 0 }

// On returns the replica that a node should run: the one that is live and not lost.
func (p Placement) On(node int32) (raftid.Replica, bool) {
	for _, r := range p.Live {
		if r.Node() == node && !slices.Contains(p.Lost, r) {
			return r, true
		}
	}
	return 0, false
}

// nodes returns the wanted nodes, and then the others that have a live replica.
func (p Placement) nodes() []int32 { return NodesOf(slices.Concat(p.Wanted, p.Live)) }

func (p Placement) equal(q Placement) bool {
	return p.Revision == q.Revision && p.Reported == q.Reported && p.Index == q.Index && p.Pinned == q.Pinned && p.Forced == q.Forced &&
		p.Goal == q.Goal && p.Provisional == q.Provisional && p.Reason == q.Reason &&
		slices.Equal(p.Wanted, q.Wanted) && slices.Equal(p.Observers, q.Observers) &&
		slices.Equal(p.Voters, q.Voters) && slices.Equal(p.Learners, q.Learners) &&
		slices.Equal(p.Live, q.Live) && slices.Equal(p.Lost, q.Lost) && slices.Equal(p.Previous, q.Previous)
}

// want starts a new revision with these voters and observers.
func (p *Placement) want(voters, observers []raftid.Replica) {
	settled := p.Settled()
	p.Interim = sorted(p.Interim, slices.DeleteFunc(slices.Clone(p.Wanted), func(r raftid.Replica) bool { return slices.Contains(p.Voters, r) }))
	if len(p.Wanted) < p.fewestVoters() {
		p.Fewest = len(p.Wanted)
	}
	p.Wanted, p.Observers, p.Live = voters, sorted(observers), sorted(p.Live, voters, observers)
	p.Revision++
	if reordered := *p; settled {
		reordered.Reported = p.Revision
		if reordered.Settled() {
			p.Reported, p.Previous = p.Revision, nil // only the preferred leader has changed
		}
	}
}

// replace marks the replica on a node as lost. If it was wanted, a replica of the given
// incarnation takes its place.
func (p *Placement) replace(node int32, incarnation uint32) {
	old, ok := p.On(node)
	if !ok {
		return
	}
	swap := func(replicas []raftid.Replica) []raftid.Replica {
		replicas = slices.Clone(replicas)
		if at := slices.Index(replicas, old); at >= 0 {
			replicas[at] = ReplicaID(node, incarnation)
		}
		return replicas
	}
	p.Lost = sorted(p.Lost, []raftid.Replica{old})
	p.want(swap(p.Wanted), swap(p.Observers))
}

// keepsMajority reports whether every voter set that the group may have keeps a majority without
// its lost replicas and those on the nodes gone. Between two reports that set is unknown, but it
// has at most one voter on a node and is no smaller than the smallest reported or wanted since.
func (p Placement) keepsMajority(gone []int32) bool {
	candidates := slices.Concat(p.Voters, p.Interim, p.Wanted)
	missing := len(NodesOf(slices.DeleteFunc(candidates, func(r raftid.Replica) bool {
		return !slices.Contains(p.Lost, r) && !slices.Contains(gone, r.Node())
	})))
	voters := min(p.fewestVoters(), len(p.Wanted))
	return voters-missing > voters/2
}

// fewestVoters returns the least number of voters that the group may have had since its report,
// apart from the current revision.
func (p Placement) fewestVoters() int { return cmp.Or(p.Fewest, len(p.Voters)) }

// sorted returns the ascending union of lists, or nil if it is empty.
func sorted(lists ...[]raftid.Replica) []raftid.Replica {
	all := slices.Concat(lists...)
	if len(all) == 0 {
		return nil
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Placement returns the partition's placement, also at Version1.
func (p Partition) Placement() Placement {
	if p.placement != nil {
		return *p.placement
	}
	voters := make([]raftid.Replica, len(p.Replicas))
	for i, node := range p.Replicas {
		voters[i] = ReplicaID(node, FirstIncarnation)
	}
	return initialPlacement(voters)
}

// Settled is Placement().Settled() without allocations.
func (p Partition) Settled() bool { return p.placement == nil || p.placement.Settled() }

// ReplicationFactor returns the number of wanted replicas, which are the first of Replicas.
func (p Partition) ReplicationFactor() int {
	if p.placement != nil {
		return len(p.placement.Wanted)
	}
	return len(p.Replicas)
}

// Equal reports whether two versions of a partition have the same placement.
func (p Partition) Equal(other Partition) bool {
	if p.placement == other.placement {
		return slices.Equal(p.Replicas, other.Replicas)
	}
	return p.Placement().equal(other.Placement())
}

// WithPlacement returns the partition with another placement.
func (p Partition) WithPlacement(placement Placement) Partition {
	return Partition{Group: p.Group, Replicas: placement.nodes(), placement: &placement}
}

// Placement returns a Raft group's placement. ok is false for an unknown partition, and for the
// metadata group at Version1.
func (v *View) Placement(id PartitionID) (_ Placement, ok bool) {
	if id == MetadataGroup {
		return v.quorum, v.version >= Version2
	}
	t, ok := v.ByID(id.Topic)
	if !ok || id.Partition < 0 || int(id.Partition) >= len(t.Partitions) {
		return Placement{}, false
	}
	return t.Partitions[id.Partition].Placement(), true
}

// Tombstoned reports whether a replica has left its Raft group for good, so that its files may be
// deleted. It is false if the View is too old to know the group or the replica. For the replicas of
// deleted topics see GroupDeleted.
func (v *View) Tombstoned(id PartitionID, replica raftid.Replica) bool {
	p, ok := v.Placement(id)
	return ok && v.issued(IncarnationOf(replica)) && !slices.Contains(p.Live, replica)
}
