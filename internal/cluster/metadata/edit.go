package metadata

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// edit is the next View while a command is applied. Changes of partitions are collected in topics,
// so the embedded View does not show them.
type edit struct {
	View
	topics     map[ID]*Topic // changed copies
	order      []*Topic      // the same, in the order of their first change
	membership bool          // the version, the nodes or the metadata group have changed
	issued     bool          // the command uses the next incarnation
}

func (s *State) newEdit() *edit { return &edit{View: *s.view, topics: map[ID]*Topic{}} }

// applyEdit executes a command that changes nodes or placements. If change fails, its edit is
// discarded.
func (s *State) applyEdit(change func(*edit) error) Result {
	e := s.newEdit()
	if err := change(e); err != nil {
		return Result{Rejected: err}
	}
	return s.commit(e)
}

// commit makes an edit the current View.
func (s *State) commit(e *edit) Result {
	if e.issued {
		if e.nextIncarnation == math.MaxUint32 {
			return Result{Rejected: fmt.Errorf("%w: replica IDs are exhausted", ErrInvalidCluster)}
		}
		e.nextIncarnation++
	}
	if e.membership {
		e.assumeProvisional(s.view)
		e.growProvisional()
	}

	next := new(e.View)
	for _, t := range e.order {
		old, _ := next.ByID(t.ID)
		next = next.without(old).with(t)
	}
	s.view = next
	s.nodes = slices.DeleteFunc(s.nodes, func(registered registration) bool {
		n, _ := next.Node(registered.id)
		return n.State == NodeRemoved
	})
	result := Result{Moved: e.order}
	if e.membership {
		result.Membership = next
	}
	return result
}

// incarnation returns the incarnation of the replicas that the command adds.
func (e *edit) incarnation() uint32 {
	e.issued = true
	return e.nextIncarnation
}

// current returns a placement with the changes of this edit.
func (e *edit) current(id PartitionID) (Placement, bool) {
	p, ok := e.Placement(id)
	if t := e.topics[id.Topic]; ok && t != nil {
		p = t.Partitions[id.Partition].Placement()
	}
	return p, ok
}

// place changes the placement of an existing Raft group.
func (e *edit) place(id PartitionID, p Placement) {
	if p.Previous == nil {
		p.Reason = ByOperator // a reason lasts only as long as its move
	}

	if id == MetadataGroup {
		e.quorum, e.membership = p, true
		return
	}
	t := e.topic(id.Topic)
	t.Partitions[id.Partition] = t.Partitions[id.Partition].WithPlacement(p)
}

// topic returns the edit's own copy of an existing topic, for the caller to change.
func (e *edit) topic(id ID) *Topic {
	t := e.topics[id]
	if t == nil {
		old, _ := e.ByID(id)
		t = new(*old)
		t.Partitions = slices.Clone(t.Partitions)
		e.topics[id], e.order = t, append(e.order, t)
	}
	return t
}

// placementsOn yields the Raft groups that have a live replica on a node, the metadata group first.
func (v *View) placementsOn(node int32) iter.Seq2[PartitionID, Placement] {
	return func(yield func(PartitionID, Placement) bool) {
		if !yield(MetadataGroup, v.quorum) {
			return
		}
		for _, t := range v.All() {
			for i, p := range t.Partitions {
				if slices.Contains(p.Replicas, node) && !yield(PartitionID{t.ID, int32(i)}, p.Placement()) {
					return
				}
			}
		}
	}
}

// describe names a Raft group in a message.
func (v *View) describe(id PartitionID) string {
	if id == MetadataGroup {
		return "the metadata group"
	}
	if t, ok := v.ByID(id.Topic); ok {
		return fmt.Sprintf("partition %d of topic %q", id.Partition, t.Name)
	}
	return fmt.Sprintf("partition %d of the topic with ID %x", id.Partition, id.Topic)
}

// registered grows the metadata group and the internal topics after a node's first registration.
func (e *edit) registered(node Node) {
	if node.Admitted == FirstIncarnation {
		return // a founder
	}
	e.chooseVoters()
	for _, traits := range internalTopics {
		if t, exists := e.ByName(traits.Name); exists && t.Internal() {
			e.growInternal(t)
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
	var voters, observers []raftid.Replica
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
