package metadata

import (
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// registered grows the metadata group and __consumer_offsets after a node's first registration.
func (e *edit) registered(node Node) {
	if node.Admitted == FirstIncarnation {
		return // a founder
	}
	e.chooseVoters()
	const offsetsReplication = 3
	staying := e.StayingBrokers()
	t, exists := e.ByName(OffsetsTopic)
	if !exists || len(staying) != offsetsReplication {
		return
	}
	for i, partition := range t.Partitions {
		if partition.ReplicationFactor() < offsetsReplication {
			p, nodes := partition.Placement(), make([]int32, offsetsReplication)
			for j := range nodes {
				nodes[j] = staying[(i+j)%offsetsReplication].ID
			}
			p.want(e.replicasOn(p, nodes), nil)
			e.place(PartitionID{t.ID, int32(i)}, p)
		}
	}
}

// chooseVoters keeps the metadata group's staying voters, and adds more until it has 3 of at least
// three staying brokers, or 5 of at least five. It prefers racks with few voters.
func (e *edit) chooseVoters() {
	voters := slices.DeleteFunc(NodesOf(e.quorum.Wanted), func(id int32) bool {
		n, _ := e.Node(id)
		return !n.State.Staying()
	})
	staying := e.StayingBrokers()
	for len(voters) < min(len(staying)-1+len(staying)%2, 5) {
		best, fewest := int32(0), math.MaxInt
		for _, b := range staying {
			neighbors := 0
			for _, other := range staying {
				if b.Rack != "" && other.Rack == b.Rack && slices.Contains(voters, other.ID) {
					neighbors++
				}
			}
			if !slices.Contains(voters, b.ID) && neighbors < fewest {
				best, fewest = b.ID, neighbors
			}
		}
		voters = append(voters, best)
	}
	e.placeQuorum(voters)
}

// keepVote lets a node whose decommission is canceled stay a metadata voter if it still votes,
// since its successor may be down.
func (e *edit) keepVote(node int32) {
	wanted, voting := NodesOf(e.quorum.Wanted), NodesOf(e.quorum.Voters)
	successor := slices.IndexFunc(wanted, func(id int32) bool { return !slices.Contains(voting, id) })
	if successor >= 0 && slices.Contains(voting, node) && !slices.Contains(wanted, node) {
		wanted[successor] = node
		e.placeQuorum(wanted)
	}
}

// placeQuorum wants the metadata group's voters on these nodes, and an observer on each other one.
func (e *edit) placeQuorum(nodes []int32) {
	var voters, observers []seglog.ReplicaID
	for _, n := range e.nodes {
		switch {
		case slices.Contains(nodes, n.ID):
			voters = append(voters, ReplicaID(n.ID, n.Admitted))
		case n.State != NodeRemoved:
			observers = append(observers, ReplicaID(n.ID, n.Admitted))
		}
	}
	if q := e.quorum; !slices.Equal(voters, q.Wanted) || !slices.Equal(observers, q.Observers) {
		q.want(voters, observers)
		e.place(MetadataGroup, q)
	}
}
