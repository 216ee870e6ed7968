// Package admission decides whether an empty data directory may join the cluster, and as which
// node.
//
// An empty directory at the address of node 3 may be a new disk, or a volume that is not mounted.
// It has forgotten the votes and entries of node 3, so it never continues that node's replicas.
// Instead the old disk is retired for good, and the new one gets replicas with new IDs. That cannot
// be undone, so it is allowed only if node 3 is connected to no node, and each of its Raft groups
// keeps a majority of intact replicas or an operator has given the disk up.
package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// peersMax keeps an admission within the size of a bootstrap response. The admitted node
// learns of further peers from the metadata.
const peersMax = 100

// Metadata is the way to the metadata group. *metaclient.Client implements it.
type Metadata interface {
	View() *metadata.View
	Applied() raftid.Index
	ReadIndex(context.Context) error
	Execute(context.Context, metadata.Command) error
	Propose(context.Context, metadata.Command) (metadata.Result, error)
	ProposeIf(context.Context, metadata.Command, func(*metadata.View) error) (metadata.Result, error)
}

// Admitter decides on applications at one node. All fields are required.
type Admitter struct {
	// Self and Address are the deciding node and its peer address.
	Self      int32
	Address   string
	ClusterID string
	Logger    *slog.Logger

	Metadata Metadata
	// Membership returns the members of the metadata group, and MissingVoters the addresses of its
	// disconnected voters.
	Membership    func() raftgroup.Membership
	MissingVoters func() []string

	Nodes survey.Asker
	// Up reports whether a node is this one or is connected to it.
	Up func(node int32) bool
	// RunningNodes returns this node, its connected peers and theirs.
	RunningNodes func(context.Context) (map[int32]bool, error)
	// Peer is transport.Transport.Peer.
	Peer func(transport.NodeID) (transport.Peer, bool)

	// BeforeJoin and BeforeReplace run before a command is proposed, which an error prevents.
	BeforeJoin    func() error
	BeforeReplace func(ctx context.Context, node int32) error
}

// Admit decides on a blank node's application; see bootstrap.IdentityConfig.Admit.
func (ad *Admitter) Admit(ctx context.Context, a bootstrap.Application) (bootstrap.Admission, error) {
	ctx, cancel := context.WithTimeout(ctx, bootstrap.AdmitTimeout)
	defer cancel()

	if err := ad.confirmMetadata(ctx); err != nil {
		return bootstrap.Admission{}, err
	}

	command, err := ad.command(ctx, ad.Metadata.View(), a)
	if err == nil && command != nil {
		err = ad.commit(ctx, command)
	}
	if err != nil {
		return bootstrap.Admission{}, err
	}

	view := ad.Metadata.View()
	node, ok := view.NodeByDisk(a.Disk)
	if !ok {
		return bootstrap.Admission{}, errOvertaken
	}

	switch command.(type) {
	case *metadata.JoinNode:
		ad.Logger.Info("admitted a new node", "peer", node.ID, "address", a.Address)
	case *metadata.ReplaceDisk:
		ad.Logger.Warn("admitted an empty data directory and retired the node's old one",
			"peer", node.ID, "address", a.Address)
	}
	return bootstrap.Admission{Node: uint32(node.ID), Admitted: node.Admitted, Peers: ad.peersOf(view, node.ID)}, nil
}

// confirmMetadata confirms the metadata, or says what would give it a majority.
func (ad *Admitter) confirmMetadata(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, metaclient.ConfirmTimeout)
	defer cancel()
	if ad.Metadata.ReadIndex(ctx) == nil {
		return nil
	}
	return fmt.Errorf("the metadata group has no majority (not connected: %s); start the nodes that are down; "+
		"if their disks were emptied, put one back or run `oncemq cluster recover`",
		cmp.Or(strings.Join(ad.MissingVoters(), ", "), "none"))
}

// command returns the command that admits an applicant, or nil if it is admitted already.
func (ad *Admitter) command(
	ctx context.Context, view *metadata.View, a bootstrap.Application,
) (metadata.Command, error) {
	wanted := int32(a.Node)
	switch node, admitted := view.NodeByDisk(a.Disk); {
	case view.Version() < metadata.VersionMin:
		return nil, errors.New("the cluster is still starting")
	case view.DiskRetired(a.Disk):
		return nil, fmt.Errorf("%w: the cluster has retired this one; empty it and start again", bootstrap.ErrEmptied)
	case admitted && wanted != 0 && wanted != node.ID:
		return nil, fmt.Errorf("%w: this data directory was admitted as node %d, but --node-id is %d",
			bootstrap.ErrJoin, node.ID, wanted)
	case admitted:
		return nil, nil
	}

	id, err := claimedNode(view, a)
	if err != nil {
		return nil, err
	}
	switch claimed, exists := view.Node(id); {
	case exists && claimed.State == metadata.NodeRemoved:
		return nil, fmt.Errorf("%w: node %d was decommissioned, and its ID cannot be used again; leave out --node-id",
			bootstrap.ErrJoin, wanted)
	case exists:
		return ad.replacement(ctx, view, claimed, a)
	case a.ReplaceOnly:
		return nil, fmt.Errorf("%w: cluster %s exists and has no node with the peer address %s; "+
			"add a node with --join, or replace one with --node-id", bootstrap.ErrJoin, ad.ClusterID, a.Address)
	}
	return &metadata.JoinNode{Disk: a.Disk, Address: a.Address, Node: wanted}, ad.BeforeJoin()
}

// claimedNode returns the ID that an applicant has asked for or that its peer address implies, or
// 0. Several nodes have one address if a node has moved to that of a dead one.
func claimedNode(view *metadata.View, a bootstrap.Application) (int32, error) {
	var owners []int32
	for _, node := range view.Nodes() {
		if node.Address == a.Address && node.State != metadata.NodeRemoved {
			owners = append(owners, node.ID)
		}
	}

	switch wanted := int32(a.Node); {
	case len(owners) == 0 || slices.Contains(owners, wanted):
		return wanted, nil
	case len(owners) > 1:
		return 0, fmt.Errorf("%w: %s have the peer address %s; choose the one to replace with --node-id",
			bootstrap.ErrJoin, humanize.Nodes(owners), a.Address)
	case wanted != 0:
		return 0, fmt.Errorf("%w: node %d has the peer address %s, but --node-id is %d",
			bootstrap.ErrJoin, owners[0], a.Address, wanted)
	}
	return owners[0], nil
}

// replacement returns the command that gives a silent node the applicant's disk. The empty disk may
// be an unmounted volume, so only intact replicas count toward the majorities that must remain.
func (ad *Admitter) replacement(
	ctx context.Context, view *metadata.View, claimed metadata.Node, a bootstrap.Application,
) (metadata.Command, error) {
	running, err := ad.RunningNodes(ctx)
	if err != nil {
		return nil, err
	}
	if running[claimed.ID] {
		return nil, fmt.Errorf("%w: node %d (%s) is connected to the cluster; stop it, "+
			"or join with a peer address and an ID that are not in use",
			bootstrap.ErrNodeRunning, claimed.ID, claimed.Address)
	}

	command := &metadata.ReplaceDisk{Node: claimed.ID, Old: claimed.Disk, New: a.Disk, Address: a.Address}
	if claimed.Loss != "" {
		return command, nil // an operator has given up the old disk
	}

	var faulty map[uint64][]int32
	command.Down, faulty = ad.findFaults(ctx, view, claimed.ID)
	if view.CheckReplacement(claimed.ID, command.Down, faulty, nil) == nil {
		return command, nil
	}

	err = ad.retireIfNotVoting(ctx, view, claimed.ID, command.Down, faulty)
	vacant, _ := ad.Metadata.View().Node(claimed.ID)
	if err == nil && vacant.Loss == "" {
		err = errOvertaken
	}
	command.Old = vacant.Disk
	return command, err
}

// findFaults asks all nodes but one for their faulty replicas. It returns the nodes that do not
// respond, and for each Raft group the others whose replica is faulty.
func (ad *Admitter) findFaults(
	ctx context.Context, view *metadata.View, except int32,
) (down []int32, faulty map[uint64][]int32) {
	nodes := slices.DeleteFunc(slices.Clone(view.Nodes()), func(node metadata.Node) bool {
		return node.ID == except || node.State == metadata.NodeRemoved
	})

	groups := make([][]uint64, len(nodes))
	responded := make([]bool, len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		if ad.Up(node.ID) {
			calls.Go(func() {
				applied := ad.Metadata.Applied()
				found, err := peercall.Ask[[]uint64](ctx, ad.Nodes, node.ID, peercall.FaultyReplicas, applied)
				groups[i] = found
				responded[i] = err == nil
			})
		}
	}
	calls.Wait()

	faulty = map[uint64][]int32{}
	for i, node := range nodes {
		if !responded[i] {
			down = append(down, node.ID)
		}
		for _, group := range groups[i] {
			faulty[group] = append(faulty[group], node.ID)
		}
	}
	return down, faulty
}

// commit proposes a JoinNode or a ReplaceDisk.
func (ad *Admitter) commit(ctx context.Context, command metadata.Command) error {
	if replace, ok := command.(*metadata.ReplaceDisk); ok {
		if err := ad.BeforeReplace(ctx, replace.Node); err != nil {
			return err
		}
	}

	result, err := ad.Metadata.Propose(ctx, command)
	if errors.Is(result.Rejected, metadata.ErrInvalidNode) {
		return fmt.Errorf("%w: %w", bootstrap.ErrJoin, result.Rejected)
	}
	return cmp.Or(err, result.Rejected)
}

// peersOf returns the nodes other than the given one, with their latest known addresses.
func (ad *Admitter) peersOf(view *metadata.View, self int32) (peers []bootstrap.Peer) {
	for _, node := range view.Nodes() {
		if node.ID == self || node.State == metadata.NodeRemoved || len(peers) >= peersMax && node.ID != ad.Self {
			continue
		}

		if node.ID == ad.Self {
			node.Address = ad.Address
		} else if known, ok := ad.Peer(transport.NodeID(node.ID)); ok && known.Disk == node.Disk {
			node.Address = known.Address
		}
		peers = append(peers, bootstrap.Peer{
			Node:     uint32(node.ID),
			Address:  node.Address,
			Disk:     node.Disk,
			Admitted: node.PeerAdmitted(),
		})
	}
	return peers
}

// The metadata must assume that a wanted replica may vote already, so it rejects the replacement of
// a disk that has died while its replicas were catching up. The other replicas know better. If they
// show that no Raft group needs the disk, it is retired as by a recovery, which then loses nothing.

var errOvertaken = errors.New("another disk was admitted at the same time")

// retireIfNotVoting retires a node's disk if it has no vote in the Raft groups for which the
// metadata has rejected its replacement. Otherwise it returns the reason why the disk is needed.
func (ad *Admitter) retireIfNotVoting(
	ctx context.Context, view *metadata.View, node int32, down []int32, faulty map[uint64][]int32,
) error {
	unreported := func(_ metadata.PartitionID, p metadata.Placement) bool {
		own, _ := p.On(node)
		return !p.Settled() && !slices.Contains(p.Voters, own)
	}
	if err := view.CheckReplacement(node, down, faulty, unreported); err != nil {
		return err
	}

	r := survey.NewResult(view)
	for _, other := range view.Nodes() {
		if other.ID == node || other.State == metadata.NodeRemoved || slices.Contains(down, other.ID) {
			continue
		}
		if err := r.Add(ctx, ad.Nodes, other.ID, ad.Metadata.Applied()); err != nil {
			return view.CheckReplacement(node, down, faulty, nil)
		}
	}

	err := view.CheckReplacement(node, down, faulty, func(id metadata.PartitionID, p metadata.Placement) bool {
		own, _ := p.On(node)
		if id == metadata.MetadataGroup { // its majority has just confirmed the metadata
			return unreported(id, p) && !ad.Membership().Votes(own)
		}
		members := survey.NewestMembers(p, r.Replicas[id])
		return unreported(id, p) && !members.Votes(own) && members.HasMajority(r.Replicas[id], leadertable.Fault.Intact)
	})
	if err == nil {
		err = ad.retireSurveyedDisk(ctx, view, node)
	}
	if err == nil {
		err = ad.Metadata.Execute(ctx, &metadata.Force{Finished: []int32{node}})
	}
	return err
}

// retireSurveyedDisk retires the disk that a node has in view. Another application may have given
// the node a new disk during the surveys.
func (ad *Admitter) retireSurveyedDisk(ctx context.Context, view *metadata.View, node int32) error {
	surveyed, _ := view.Node(node)
	retired := errors.New("the disk is retired already")
	result, err := ad.Metadata.ProposeIf(ctx, view.RetireDisks(node), func(current *metadata.View) error {
		switch now, _ := current.Node(node); {
		case now.Loss != "":
			return retired
		case now.Disk != surveyed.Disk:
			return errOvertaken
		}
		return nil
	})
	if errors.Is(result.Rejected, retired) {
		return nil
	}
	return cmp.Or(err, result.Rejected)
}
