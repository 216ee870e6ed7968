package node

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// Peers returns the other nodes that were not removed, sorted by ID. It shows a change of the
// metadata before the View does. The caller must not modify the slice.
func (n *Node) Peers() []transport.Peer { return n.roster.Peers() }

// nodesChanged follows the nodes of the metadata. It does not block.
func (n *Node) nodesChanged(view *metadata.View) {
	if !n.cluster.multiNode() || view.Version() < metadata.Version2 {
		return
	}
	n.flushers.RecordCommits()

	// The change may have decommissioned this node, or given it another disk.
	if self, listed := view.Node(n.NodeID()); listed {
		known := identityrules.Directory{
			Disk:     self.Disk,
			Admitted: self.PeerAdmitted(),
			Removed:  self.State == metadata.NodeRemoved,
		}
		own := identityrules.Directory{Disk: n.dir.Identity.Disk(), Admitted: n.dir.Identity.Admitted()}
		if reason, verdict := identityrules.Judge(uint32(self.ID), known, own); verdict != nil {
			n.expel(fmt.Errorf("%w: %s", verdict, reason))
		}
	}

	n.roster.Follow(view.Nodes())
}

// rosterChanged tells the parts that keep something for each peer.
func (n *Node) rosterChanged(change peers.Change) {
	n.peers.SetPeers(change.Current)
	for _, node := range change.Joined { // it may have connected while nothing was sent to it
		n.leaders.RequestFullSync(uint32(node))
		n.faults.PeerUp(node)
	}
	for _, node := range change.Left {
		n.relay.Forget(node)
	}
	n.peerFile.Wake()
}

// openPeerFile returns the peers as the last run knew them.
func (n *Node) openPeerFile() (saved datadir.PeersRecord) {
	n.peerFile, saved = peers.OpenFile(peers.FileConfig{
		Dir:         n.dir,
		Now:         n.env.Clock.Now,
		Logger:      n.env.Logger,
		Listed:      n.roster.Listed,
		Reachable:   n.Reachable,
		HasMajority: func() bool { return n.client.LeaseValid() },
		// A full disk's space is left to the logs.
		MaySave: func() bool { return !n.space.Full() && n.expulsion.cause() == nil },
	})
	return saved
}

// recordAddress updates this node's peer address in the metadata, for the nodes that it cannot tell
// itself because their addresses have changed too, and for those that join later.
func (n *Node) recordAddress(ctx context.Context) error {
	self, listed := n.Topics().Node(n.NodeID())
	if !listed || self.Address == n.cfg.PeerAddress {
		return nil
	}

	command := &metadata.SetAddress{Node: self.ID, Disk: n.dir.Identity.Disk(), Address: n.cfg.PeerAddress}
	if err := n.client.Execute(ctx, command); err != nil {
		return fmt.Errorf("record peer address %s: %w", n.cfg.PeerAddress, err)
	}
	n.env.Logger.Info("peer address changed", "address", n.cfg.PeerAddress, "previous", self.Address)
	return nil
}
