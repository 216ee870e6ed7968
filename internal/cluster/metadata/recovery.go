package metadata

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// This file holds the commands of `oncemq cluster recover`, the only ones that give up acknowledged
// data. RetireDisks, or ResetMetadata before it, retires the lost disks. Force then chooses the
// replicas that go on, and lets empty disks in.

// counterJump is added to every counter of metadata that may have lost its last changes.
const counterJump = 100_000

// ErrCannotRecover means that a recovery was rejected and changed nothing.
var ErrCannotRecover = errors.New("cannot recover")

// DiskLoss is the stage of a node whose disk an operator has given up.
type DiskLoss string

const (
	// DiskRecovering means that the recovery has not finished, so the node admits no disk.
	DiskRecovering DiskLoss = "recovering"
	// DiskVacant means that an empty disk can take over the node's replicas, which have never run.
	DiskVacant DiskLoss = "vacant"
)

// PeerAdmitted orders the disks of a node for its peers. The placeholder of a lost disk ranks
// between that disk and the next one, which inherits Admitted.
func (n Node) PeerAdmitted() uint32 {
	if n.Loss != "" {
		return n.Admitted - 1
	}
	return n.Admitted
}

// Forced names the replica that goes on as the only voter of a Raft group that lost its majority.
type Forced struct {
	Replica raftid.Replica `json:"replica"`
	// Term is the highest one known before. For the metadata group, Term and Index are those of the
	// replica's last entry before it was forced.
	Term  batch.Term   `json:"term"`
	Index raftid.Index `json:"index,omitempty"`
}

// Survivor chooses the node whose replica of a partition goes on alone. If the node has none, it
// gets an empty one.
type Survivor struct {
	PartitionID
	// Revision is the Placement.Revision on which the choice was made.
	Revision uint64     `json:"revision,omitempty"`
	Node     int32      `json:"node"`
	Term     batch.Term `json:"term"` // see Forced
}

// skip records the counters before a ResetMetadata, from which counterJump values were skipped.
type skip struct {
	Group       uint64 `json:"group"`
	Incarnation uint32 `json:"incarnation"`
}

// issued reports whether this metadata has issued an incarnation.
func (v *View) issued(incarnation uint32) bool {
	return incarnation < v.nextIncarnation && !slices.ContainsFunc(v.skips, func(s skip) bool {
		return s.Incarnation <= incarnation && incarnation-s.Incarnation < counterJump
	})
}

// CheckLost returns the reason why a list of lost nodes would be rejected, or nil.
func (v *View) CheckLost(nodes []int32) error {
	if v.Version() < Version2 {
		return ErrNotFinalized
	}
	for _, id := range nodes {
		if _, err := v.member(id); err != nil {
			return err
		}
	}
	return nil
}

// RetireDisks retires the disks of lost nodes, whatever that costs, and makes those nodes
// DiskRecovering. Each of their wanted replicas gets a new ID. A node without a disk is skipped.
type RetireDisks struct {
	Nodes []int32 `json:"nodes"`
	// Disks maps each node to the disk that the proposer expects. It needs Version3. If a node has a
	// different disk, the command is rejected with ErrConflict.
	Disks map[int32]ID `json:"disks,omitempty"`
}

// RetireDisks returns the command that retires the disks which the nodes have in this view.
func (v *View) RetireDisks(nodes ...int32) *RetireDisks {
	c := &RetireDisks{Nodes: nodes, Disks: make(map[int32]ID)}
	for _, id := range nodes {
		n, _ := v.Node(id)
		c.Disks[id] = n.Disk
	}
	return c
}

func (c *RetireDisks) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *RetireDisks) edit(e *edit) error {
	if err := e.CheckLost(c.Nodes); err != nil {
		return err
	}
	if e.nextIncarnation == math.MaxUint32 {
		return fmt.Errorf("%w: replica IDs are exhausted", ErrInvalidCluster)
	}
	e.nextIncarnation++ // for Node.PeerAdmitted
	for _, id := range c.Nodes {
		n, _ := e.Node(id)
		if n.Loss != "" {
			continue
		}
		if disk, named := c.Disks[id]; named && disk != n.Disk {
			return fmt.Errorf("%w: node %d has been given a new disk meanwhile; check whether the node is still lost", ErrConflict, id)
		}
		for group := range e.placementsOn(id) {
			p, _ := e.current(group)
			p.replace(id, e.incarnation())
			e.place(group, p)
		}
		e.retire(n.Disk)
		n.Disk, n.Admitted, n.Loss = ID{}, e.incarnation(), DiskRecovering
		binary.BigEndian.PutUint64(n.Disk[8:], uint64(ReplicaID(id, n.Admitted))) // unique, and no disk's
		if err := e.setNode(n); err != nil {
			return err
		}
	}
	return nil
}

// occupy gives a node whose disk was lost a new one. No majority can depend on what it replaces.
func (e *edit) occupy(n Node, disk ID, address string) error {
	if n.Loss == DiskRecovering {
		return fmt.Errorf("%w: the recovery of node %d has not finished; run `oncemq cluster recover --lost %[2]d --execute`", ErrMajorityAtRisk, n.ID)
	}
	n.Disk, n.Address, n.Loss = disk, address, ""
	return e.setNode(n)
}

// Force sets Placement.Forced of partitions and rebuilds their other replicas, all or nothing.
type Force struct {
	Survivors []Survivor `json:"survivors,omitempty"`
	// Finished are DiskRecovering nodes that become DiskVacant.
	Finished []int32 `json:"finished,omitempty"`
}

func (c *Force) apply(s *State) Result { return s.applyEdit(c.edit) }

func (c *Force) edit(e *edit) error {
	for _, s := range c.Survivors {
		p, ok := e.current(s.PartitionID)
		n, err := e.member(s.Node)
		_, registered := e.Broker(s.Node)
		switch {
		case err != nil:
			return err
		case !ok || s.PartitionID == MetadataGroup || p.Revision != s.Revision || n.Loss != "" || !registered:
			return fmt.Errorf("%w: %s or node %d was changed meanwhile; run the command again", ErrConflict, e.describe(s.PartitionID), s.Node)
		}
		for _, node := range p.nodes() {
			if other, _ := e.Node(node); node != s.Node && other.Loss == "" {
				p.replace(node, e.incarnation())
			}
		}
		p.force(Forced{Replica: e.replicasOn(p, []int32{s.Node})[0], Term: s.Term})
		e.place(s.PartitionID, p)
	}
	for _, id := range c.Finished {
		if n, _ := e.Node(id); n.Loss == DiskRecovering {
			n.Loss = DiskVacant
			if err := e.setNode(n); err != nil {
				return err
			}
		}
	}
	return nil
}

// force starts a revision in which a replica is the only member. The wanted replicas stay, so the
// group grows back as their nodes return.
func (p *Placement) force(f Forced) {
	p.Forced, p.Voters, p.Learners, p.Index = f, []raftid.Replica{f.Replica}, nil, 0
	p.Live = sorted(p.Live, p.Voters)
	p.Revision++
}

// isSpare reports whether the files of a lost replica are kept because a forced group has not grown
// back yet.
func (v *View) isSpare(p Placement, lost raftid.Replica) bool {
	n, _ := v.Node(lost.Node())
	return p.Forced.Replica != 0 && IncarnationOf(lost) >= n.Admitted
}

// ResetMetadata follows the entries that made a replica the metadata group's only voter. It retires
// disks like RetireDisks. The counters jump, because lost entries may have issued producer ID
// blocks, Raft groups and incarnations. The skipped ones never count as deleted.
type ResetMetadata struct {
	Forced Forced  `json:"forced"`
	Lost   []int32 `json:"lost"`
}

func (c *ResetMetadata) apply(s *State) Result {
	e := s.newEdit()
	if e.nextIncarnation > math.MaxUint32-2*counterJump || e.nextBlock > ProducerIDBlockMax-counterJump {
		return Result{Rejected: fmt.Errorf("%w: replica IDs or producer ID blocks are exhausted", ErrInvalidCluster)}
	}
	if !slices.Contains(e.quorum.Live, c.Forced.Replica) || slices.Contains(c.Lost, c.Forced.Replica.Node()) {
		return Result{Rejected: fmt.Errorf("%w: this data directory is not a surviving member of the metadata group", ErrCannotRecover)}
	}
	e.skips = append(slices.Clip(e.skips), skip{s.nextGroup, e.nextIncarnation})
	e.nextIncarnation += counterJump
	if err := (&RetireDisks{Nodes: c.Lost}).edit(e); err != nil {
		return Result{Rejected: err}
	}
	e.quorum.force(c.Forced)
	e.membership = true
	e.nextBlock += counterJump
	s.nextGroup += counterJump
	result := s.commit(e)
	result.Moved = s.skipSettingsRevisions()
	result.Membership = s.view
	return result
}
