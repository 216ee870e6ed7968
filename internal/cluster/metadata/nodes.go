package metadata

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
)

// retiredDisksMax is the number of replaced disks that are remembered. An older one is still
// recognized by its admission.
const retiredDisksMax = 1024

// NodeState is what an operator has asked of a node.
type NodeState string

const (
	// NodeActive is the normal state.
	NodeActive NodeState = "active"
	// NodeDrained keeps its replicas, but avoids leadership.
	NodeDrained NodeState = "drained"
	// NodeDecommissioning avoids leadership, and its replicas move to other nodes.
	NodeDecommissioning NodeState = "decommissioning"
	// NodeRemoved has left the cluster for good. Its ID is never reused.
	NodeRemoved NodeState = "removed"
)

// Staying reports whether a node in this state may be given replicas.
func (s NodeState) Staying() bool { return s == NodeActive || s == NodeDrained }

func (s NodeState) valid() bool { return s.Staying() || s == NodeDecommissioning || s == NodeRemoved }

// Node is a member of a cluster at Version2. Its ID outlives its disks.
type Node struct {
	ID int32 `json:"id"`
	// Disk is the ID of its data directory.
	Disk ID `json:"disk"`
	// Address is its peer listener as host:port, or empty if it has none.
	Address string `json:"address,omitempty"`
	// Admitted is the first incarnation that Disk may open. A later disk has a higher one.
	Admitted uint32    `json:"admitted"`
	State    NodeState `json:"state"`
	// AwaitsBalancing is set from the node's join, or from its evacuation as a dead node, until
	// replicas have been balanced with it.
	AwaitsBalancing bool `json:"awaits_balancing,omitempty"`
	// Awaited means that an operator has canceled the evacuation of this dead node. It keeps its
	// replicas until it has returned or is decommissioned.
	Awaited bool `json:"awaited,omitempty"`
	// Loss is set from the loss of its disk until it has another. Disk is a placeholder meanwhile.
	Loss DiskLoss `json:"loss,omitempty"`
}

// Nodes returns all nodes, including removed ones, sorted by ID. It is empty at Version1.
func (v *View) Nodes() []Node { return v.nodes }

// Node returns the node with this ID, which may be removed.
func (v *View) Node(id int32) (Node, bool) {
	if at, ok := v.findNode(id); ok {
		return v.nodes[at], true
	}
	return Node{}, false
}

// NodeByDisk returns the node that has this disk, which may be removed.
func (v *View) NodeByDisk(disk ID) (Node, bool) {
	if at := slices.IndexFunc(v.nodes, func(n Node) bool { return n.Disk == disk }); at >= 0 {
		return v.nodes[at], true
	}
	return Node{}, false
}

// DiskRetired reports whether a disk was replaced, or its node removed.
func (v *View) DiskRetired(disk ID) bool {
	n, ok := v.NodeByDisk(disk)
	return ok && n.State == NodeRemoved || slices.Contains(v.retired, disk)
}

// StayingBrokers returns the brokers that may be given replicas. The caller owns the slice.
func (v *View) StayingBrokers() []Broker {
	return slices.DeleteFunc(slices.Clone(v.brokers), func(b Broker) bool {
		n, ok := v.Node(b.ID)
		return ok && !n.State.Staying()
	})
}

func (v *View) findNode(id int32) (int, bool) {
	return slices.BinarySearchFunc(v.nodes, id, func(n Node, id int32) int { return cmp.Compare(n.ID, id) })
}

// member returns a node that is not removed.
func (v *View) member(id int32) (Node, error) {
	n, ok := v.Node(id)
	switch {
	case !ok:
		return n, fmt.Errorf("%w %d; `oncemq node list` shows the nodes", ErrUnknownNode, id)
	case n.State == NodeRemoved:
		return n, fmt.Errorf("%w %d: it was decommissioned, and its ID cannot be used again", ErrUnknownNode, id)
	}
	return n, nil
}

// check validates a node's own fields.
func (n Node) check() error {
	if n.ID < 1 || n.Disk == (ID{}) || !n.State.valid() {
		return fmt.Errorf("%w: ID %d, disk %x, state %q", ErrInvalidNode, n.ID, n.Disk, n.State)
	}
	if n.Address == "" {
		return nil
	}
	if strings.LastIndexByte(n.Address, ':') < 1 || len(n.Address) > hostMax+len("[]:65535") || firstUnprintable(n.Address) >= 0 {
		return fmt.Errorf("%w: node %d has the peer address %.300q, must be host:port", ErrInvalidNode, n.ID, n.Address)
	}
	return nil
}

// setNode adds or changes a node.
func (e *edit) setNode(n Node) error {
	if err := n.check(); err != nil {
		return err
	}
	if other, ok := e.NodeByDisk(n.Disk); ok && other.ID != n.ID {
		return fmt.Errorf("%w: disk %x belongs to node %d", ErrInvalidNode, n.Disk, other.ID)
	}
	e.nodes, e.membership = slices.Clone(e.nodes), true
	switch at, known := e.findNode(n.ID); {
	case known:
		e.nodes[at] = n
	case len(e.nodes) == NodesMax:
		return fmt.Errorf("%w: a cluster can have at most %d nodes, counting removed ones", ErrInvalidNode, NodesMax)
	default:
		e.nodes = slices.Insert(e.nodes, at, n)
	}
	return nil
}

// JoinNode adds a node, as an observer of the metadata group. It does nothing if a node has the
// disk; View.NodeByDisk returns the node either way. The metadata group and the internal topics grow
// when the node registers, which shows that it works.
type JoinNode struct {
	Disk    ID     `json:"disk"`
	Address string `json:"address"`
	// Node is an ID that was never used, or 0 for the one after the highest.
	Node int32 `json:"node,omitempty"`
}

func (c *JoinNode) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *JoinNode) edit(e *edit) error {
	if e.DiskRetired(c.Disk) {
		return fmt.Errorf("%w: disk %x; start the node on an empty directory", ErrDiskRetired, c.Disk)
	}
	if n, joined := e.NodeByDisk(c.Disk); joined && (c.Node == 0 || c.Node == n.ID) {
		return nil
	}
	if c.Address == "" {
		return fmt.Errorf("%w: a joining node needs a peer address", ErrInvalidNode)
	}
	for _, n := range e.nodes {
		switch {
		case n.ID == c.Node && n.State == NodeRemoved:
			return fmt.Errorf("%w: node %d was decommissioned, and its ID cannot be used again", ErrInvalidNode, n.ID)
		case n.ID == c.Node:
			return fmt.Errorf("%w: node %d exists", ErrConflict, n.ID)
		case n.Address == c.Address && n.State != NodeRemoved:
			return fmt.Errorf("%w: node %d has the peer address %s", ErrConflict, n.ID, n.Address)
		}
	}
	highest := e.nodes[len(e.nodes)-1].ID
	if c.Node == 0 && highest == math.MaxInt32 {
		return fmt.Errorf("%w: there is no ID after %d; choose an unused one with --node-id", ErrInvalidNode, highest)
	}
	id := cmp.Or(c.Node, highest+1)
	err := e.setNode(Node{ID: id, Disk: c.Disk, Address: c.Address, Admitted: e.incarnation(), State: NodeActive, AwaitsBalancing: true})
	if err == nil {
		e.placeQuorum(NodesOf(e.quorum.Wanted))
	}
	return err
}

// ReplaceDisk retires a node's disk and admits an empty one, which gets a new replica for each
// wanted one. It does nothing if the node has the new disk. It is rejected with ErrMajorityAtRisk
// unless every Raft group keeps a majority without the old disk, the disks retired before and the
// nodes in Down.
type ReplaceDisk struct {
	Node    int32  `json:"node"`
	Old     ID     `json:"old"`
	New     ID     `json:"new"`
	Address string `json:"address"`
	// Down are the other nodes that the proposer cannot reach. Their disks may be lost too.
	Down []int32 `json:"down,omitempty"`
}

func (c *ReplaceDisk) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *ReplaceDisk) edit(e *edit) error {
	n, err := e.member(c.Node)
	switch {
	case err != nil || n.Disk == c.New:
		return err
	case e.DiskRetired(c.New):
		return fmt.Errorf("%w: disk %x; start the node on an empty directory", ErrDiskRetired, c.New)
	case n.Disk != c.Old:
		return fmt.Errorf("%w: node %d has disk %x, not %x", ErrConflict, n.ID, n.Disk, c.Old)
	case n.Loss != "":
		return e.occupy(n, c.New, c.Address)
	}
	if err := e.CheckReplacement(n.ID, c.Down, nil, nil); err != nil {
		return err
	}
	for id, p := range e.placementsOn(n.ID) {
		p.replace(n.ID, e.incarnation())
		e.place(id, p)
	}
	e.retire(n.Disk)
	n.Disk, n.Address, n.Admitted = c.New, c.Address, e.incarnation()
	return e.setNode(n)
}

// CheckReplacement fails with ErrMajorityAtRisk if a Raft group needs the disk of a node. The nodes
// in down do not count toward a majority, nor do those that faulty lists for the group's ID. It
// skips the groups for which exempt, which may be nil, returns true.
func (v *View) CheckReplacement(node int32, down []int32, faulty map[uint64][]int32, exempt func(PartitionID, Placement) bool) error {
	for id, p := range v.placementsOn(node) {
		var group uint64
		if t, ok := v.ByID(id.Topic); ok {
			group = t.Partitions[id.Partition].Group
		}
		gone := slices.Concat(down, faulty[group], []int32{node})
		if !p.keepsMajority(gone) && (exempt == nil || !exempt(id, p)) {
			return fmt.Errorf("%w: %s needs the old disk of node %d; %s", ErrMajorityAtRisk, v.describe(id), node, remedy(p, node, down, faulty[group]))
		}
	}
	return nil
}

// remedy says what lets a Raft group do without a disk.
func remedy(p Placement, old int32, down, faulty []int32) string {
	giveUp := fmt.Sprintf("put the disk back, or give up its records with `oncemq cluster recover --lost %d --execute`", old)
	for _, node := range p.nodes() {
		if slices.Contains(down, node) {
			return fmt.Sprintf("start node %d, %s", node, giveUp)
		}
	}
	switch {
	case len(faulty) > 0:
		return fmt.Sprintf("wait until its replica on node %d is online and intact, %s", faulty[0], giveUp)
	case p.Repairing():
		return "wait until its other replica is rebuilt, " + giveUp
	}
	return giveUp
}

func (e *edit) retire(disk ID) {
	e.retired = append(slices.Clip(e.retired[max(len(e.retired)-retiredDisksMax+1, 0):]), disk)
}

// SetAddress records the peer address of the node that has this disk.
type SetAddress struct {
	Node    int32  `json:"node"`
	Disk    ID     `json:"disk"`
	Address string `json:"address"`
}

func (c *SetAddress) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *SetAddress) edit(e *edit) error {
	n, err := e.member(c.Node)
	switch {
	case err != nil:
		return err
	case n.Disk != c.Disk:
		return fmt.Errorf("%w: node %d has disk %x, not %x", ErrDiskRetired, n.ID, n.Disk, c.Disk)
	}
	n.Address = c.Address
	return e.setNode(n)
}

// SetNodeState changes a node's state. NodeDecommissioning is rejected with ErrInvalidReplication
// if too few nodes would stay for some partition. NodeRemoved is final, and is rejected with
// ErrConflict until a decommissioning node has no replica left and does not vote on the metadata.
type SetNodeState struct {
	Node  int32     `json:"node"`
	State NodeState `json:"state"`
	// From, if set, rejects the change with ErrConflict unless the node is in From or State.
	From NodeState `json:"from,omitempty"`
}

func (c *SetNodeState) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *SetNodeState) edit(e *edit) error {
	if n, ok := e.Node(c.Node); ok && n.State == NodeRemoved && c.State == NodeRemoved {
		return nil
	}
	n, err := e.member(c.Node)
	if err != nil {
		return err
	}
	if c.From != "" && n.State != c.From && n.State != c.State {
		return fmt.Errorf("%w: node %d is %s, not %s; see `oncemq node list`", ErrConflict, n.ID, n.State, c.From)
	}
	switch c.State {
	case NodeDrained:
		err = e.checkDrain(n)
	case NodeDecommissioning:
		err = e.checkDecommission(n.ID)
	case NodeRemoved:
		err = e.CheckRemoval(n)
		e.brokers = slices.DeleteFunc(slices.Clone(e.brokers), func(b Broker) bool { return b.ID == n.ID })
		e.settings = maps.Clone(e.settings)
		delete(e.settings, n.ID)
	}
	if n.State == NodeDecommissioning && c.State.Staying() {
		e.keepVote(n.ID)
	}
	n.State = c.State
	if err = cmp.Or(err, e.setNode(n)); err == nil {
		e.chooseVoters()
	}
	return err
}

func (e *edit) checkDrain(node Node) error {
	if node.State == NodeDecommissioning { // another operator came first
		return fmt.Errorf("%w: node %d is being decommissioned; `oncemq node decommission %[2]d --cancel` stops that", ErrConflict, node.ID)
	}
	if slices.ContainsFunc(e.Nodes(), func(n Node) bool { return n.ID != node.ID && n.State == NodeActive }) {
		return nil
	}
	return fmt.Errorf("%w: no other node is active and could take the leaders of node %d; cancel another node's drain, or add a node",
		ErrConflict, node.ID)
}

func (e *edit) checkDecommission(node int32) error {
	staying := len(slices.DeleteFunc(e.StayingBrokers(), func(b Broker) bool { return b.ID == node }))
	if staying == 0 {
		return fmt.Errorf("%w: node %d is the last node; add another first, or stop it and delete its data", ErrInvalidReplication, node)
	}
	for _, t := range e.All() {
		for _, p := range t.Partitions {
			if factor := p.ReplicationFactor(); factor > staying {
				return fmt.Errorf("%w: topic %q has %d replicas, but only %d nodes would stay; add a node, or lower the factor with "+
					"`oncemq topic alter --replication-factor`", ErrInvalidReplication, t.Name, factor, staying)
			}
		}
	}
	return nil
}

// CheckRemoval returns the reason why a node cannot become NodeRemoved yet, or nil.
func (v *View) CheckRemoval(n Node) error {
	switch q := v.quorum; {
	case n.State != NodeDecommissioning:
		return fmt.Errorf("%w: node %d is not being decommissioned", ErrConflict, n.ID)
	case v.totals.loads[n.ID].Replicas > 0:
		return fmt.Errorf("%w: node %d still has %d replicas", ErrConflict, n.ID, v.totals.loads[n.ID].Replicas)
	case q.Reported != q.Revision || slices.Contains(NodesOf(q.Voters), n.ID):
		return fmt.Errorf("%w: node %d may still vote in the metadata group", ErrConflict, n.ID)
	}
	return nil
}

// CheckNodeState returns the reason why a SetNodeState would be rejected, or nil.
func (v *View) CheckNodeState(node int32, state NodeState) error {
	if v.Version() < Version2 {
		return ErrNotFinalized
	}
	c := SetNodeState{Node: node, State: state}
	return c.edit(&edit{View: *v, topics: map[ID]*Topic{}})
}
