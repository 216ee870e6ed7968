package metadata

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/raftid"
)

// Reason is why a move was started. The cluster withdraws its own moves when their reason has ended,
// and never those of an operator.
type Reason string

// The reasons for a move. Below Version4, all moves count as ByOperator.
const (
	ByOperator Reason = ""
	// ForEvacuation moves a replica from a dead or decommissioning node.
	ForEvacuation Reason = "evacuation"
	ForBalance    Reason = "balance"
	// ForGrowth adds replicas up to Placement.Goal.
	ForGrowth Reason = "growth"
)

// Move changes the wanted nodes of one Raft group.
type Move struct {
	PartitionID
	// Revision is the Placement.Revision on which the move was planned. With any other, the move is
	// rejected with ErrConflict.
	Revision uint64 `json:"revision,omitempty"`
	// Nodes are the new voters' nodes, preferred leader first. nil cancels the reassignment in
	// progress, or is rejected with ErrNoReassignment.
	Nodes []int32 `json:"nodes"`
	// Reason is the new Placement.Reason.
	Reason Reason `json:"reason,omitempty"`
	// Pinned is the new Placement.Pinned.
	Pinned bool `json:"pinned,omitempty"`
	// LowersGoal means that an operator has chosen a factor that the partition would grow beyond, so
	// that it grows no further than Nodes. It needs Version4.
	LowersGoal bool `json:"lowers_goal,omitempty"`
}

// Report is a Raft group's membership outside of a joint configuration. The leader must have read
// Revision from confirmed metadata, and committed an entry after that in the same term. No leader
// then adds a replica that this revision does not want.
type Report struct {
	PartitionID
	Revision uint64 `json:"revision,omitempty"`
	// Index is the entry that made Voters and Learners the members.
	Index    raftid.Index     `json:"index"`
	Voters   []raftid.Replica `json:"voters"`
	Learners []raftid.Replica `json:"learners,omitempty"`
}

// CheckMove returns the reason why a Reassign with only this move would be rejected, or nil.
func (v *View) CheckMove(m Move) error {
	_, _, err := v.resolve(m)
	return err
}

// resolve validates a move, and returns the placement that it changes and the new nodes.
func (v *View) resolve(m Move) (Placement, []int32, error) {
	if v.Version() < Version2 {
		return Placement{}, nil, ErrNotFinalized
	}
	p, ok := v.Placement(m.PartitionID)
	switch {
	case !ok:
		return p, nil, fmt.Errorf("%w: no %s", ErrUnknownTopic, v.describe(m.PartitionID))
	case m.Revision != p.Revision:
		return p, nil, fmt.Errorf("%w: the replicas of %s were changed meanwhile; check them and try again", ErrConflict, v.describe(m.PartitionID))
	case m.Nodes == nil && p.Previous == nil:
		return p, nil, fmt.Errorf("%w for %s", ErrNoReassignment, v.describe(m.PartitionID))
	case m.Nodes == nil:
		if err := v.checkCancel(p); err != nil {
			return p, nil, fmt.Errorf("%w: %s cannot return to nodes %v: %w; reassign it instead", ErrInvalidAssignment, v.describe(m.PartitionID), p.Previous, err)
		}
		return p, p.Previous, nil
	}
	if err := v.checkNewReplicas(m.Nodes); err != nil {
		return p, nil, fmt.Errorf("%w: %s: %w; choose from `oncemq node list`", ErrInvalidAssignment, v.describe(m.PartitionID), err)
	}
	return p, m.Nodes, nil
}

// checkCancel allows a partition back to a decommissioning node that still has its replica, if the
// node can be emptied again. That is how an operator frees a move whose new node has died.
func (v *View) checkCancel(p Placement) error {
	if staying := len(v.StayingBrokers()); len(p.Previous) > staying {
		return clienterr.New("only %d nodes stay", staying)
	}
	for _, node := range p.Previous {
		if _, kept := p.On(node); !kept {
			if err := v.checkNewReplicas([]int32{node}); err != nil {
				return err
			}
		}
	}
	return nil
}

// Reassign starts all of its moves or none. A replica that is still live keeps its ID.
type Reassign struct {
	Moves []Move `json:"moves"`
	// Unbalanced are nodes that now await balancing, and Balanced those that no longer do.
	Unbalanced []int32 `json:"unbalanced,omitempty"`
	Balanced   []int32 `json:"balanced,omitempty"`
	// Awaited are nodes that now await balancing and are Node.Awaited. The other two lists end that.
	Awaited []int32 `json:"awaited,omitempty"`
}

func (c *Reassign) minVersion() Version {
	isNew := func(m Move) bool { return m.LowersGoal || m.Reason != ByOperator }
	if len(c.Awaited) > 0 || slices.ContainsFunc(c.Moves, isNew) {
		return Version4
	}
	return Version2
}

func (c *Reassign) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *Reassign) edit(e *edit) error {
	seen := make(map[PartitionID]bool, len(c.Moves))
	for _, m := range c.Moves {
		if seen[m.PartitionID] {
			return fmt.Errorf("%w: %s is listed twice", ErrInvalidAssignment, e.describe(m.PartitionID))
		}
		seen[m.PartitionID] = true
		p, nodes, err := e.resolve(m)
		if err != nil {
			return err
		}
		if m.PartitionID == MetadataGroup {
			e.placeQuorum(nodes)
			continue
		}
		if current := NodesOf(p.Wanted); !slices.Equal(nodes, current) {
			if p.Previous == nil {
				p.Previous = current
			}
			p.want(e.replicasOn(p, nodes), nil)
		}
		if m.Nodes == nil {
			p.Previous = nil
		}
		if m.LowersGoal {
			p.lowerGoal()
		}
		p.Pinned = m.Pinned
		p.Reason = m.Reason
		e.place(m.PartitionID, p)
	}
	for _, id := range slices.Concat(c.Unbalanced, c.Balanced, c.Awaited) {
		if n, ok := e.Node(id); ok {
			n.AwaitsBalancing = !slices.Contains(c.Balanced, id)
			n.Awaited = slices.Contains(c.Awaited, id)
			if err := e.setNode(n); err != nil {
				return err
			}
		}
	}
	return nil
}

// replicasOn returns a partition's replica on each node: its live one, or a new one.
func (e *edit) replicasOn(p Placement, nodes []int32) []raftid.Replica {
	replicas := make([]raftid.Replica, len(nodes))
	for i, node := range nodes {
		var ok bool
		if replicas[i], ok = p.On(node); !ok {
			replicas[i] = ReplicaID(node, e.incarnation())
		}
	}
	return replicas
}

// Rebuild gives up a partition's replica. A new one on the same node takes its place in Wanted. It
// does nothing if the replica is given up already. It is rejected with ErrMajorityAtRisk while
// another replica of the partition is rebuilt, or if the others are no majority.
type Rebuild struct {
	PartitionID
	Replica raftid.Replica `json:"replica"`
}

// CheckRebuild returns the reason why the command would be rejected, or nil.
func (v *View) CheckRebuild(c *Rebuild) error {
	return c.edit(&edit{View: *v, topics: map[ID]*Topic{}})
}

func (c *Rebuild) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *Rebuild) edit(e *edit) error {
	p, ok := e.Placement(c.PartitionID)
	if !ok || c.PartitionID == MetadataGroup {
		return fmt.Errorf("%w: cannot rebuild a replica of %s", ErrUnknownTopic, e.describe(c.PartitionID))
	}
	node := c.Replica.Node()
	switch current, _ := p.On(node); {
	case current != c.Replica:
		return nil
	case slices.ContainsFunc(p.Lost, func(r raftid.Replica) bool { return r.Node() != node }):
		return fmt.Errorf("%w: another replica of %s is being rebuilt", ErrMajorityAtRisk, e.describe(c.PartitionID))
	case !p.keepsMajority([]int32{node}):
		return fmt.Errorf("%w: %s needs its replica on node %d", ErrMajorityAtRisk, e.describe(c.PartitionID), node)
	}
	p.replace(node, e.incarnation())
	e.place(c.PartitionID, p)
	return nil
}

// ReportMembers records reports, and gives a tombstone to each replica that is neither wanted nor a
// member. It ignores reports of another revision, of an older membership and of deleted topics.
type ReportMembers struct {
	Reports []Report `json:"reports"`
}

func (c *ReportMembers) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *ReportMembers) edit(e *edit) error {
	for _, r := range c.Reports {
		p, ok := e.current(r.PartitionID)
		members := sorted(r.Voters, r.Learners)
		if !ok || r.Revision != p.Revision || r.Index < p.Index || len(r.Voters) == 0 ||
			len(members) != len(r.Voters)+len(r.Learners) || !isSubset(members, p.Live) {
			continue
		}
		p.Voters, p.Learners, p.Index, p.Reported = sorted(r.Voters), sorted(r.Learners), r.Index, r.Revision
		if p.Settled() {
			p.Previous, p.Forced = nil, Forced{}
		}
		p.clearReachedGoal()
		p.Lost = sorted(slices.DeleteFunc(slices.Clone(p.Lost), func(r raftid.Replica) bool {
			return !slices.Contains(members, r) && !e.isSpare(p, r)
		}))
		p.Interim, p.Fewest = nil, 0
		p.Live = sorted(members, p.Wanted, p.Observers, p.Lost)
		e.place(r.PartitionID, p)
	}
	return nil
}

func isSubset(some, all []raftid.Replica) bool {
	return !slices.ContainsFunc(some, func(r raftid.Replica) bool { return !slices.Contains(all, r) })
}
