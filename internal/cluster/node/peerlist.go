package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/standing"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// roster tracks the other nodes of the cluster. They come from the identity and the peers file at
// first, and from the metadata at cluster version 2. Until this node has registered, its metadata
// may be older than those files, so it only adds to them. The transport keeps the newest disk and
// address of each node.
type roster struct {
	node *Node

	current atomic.Pointer[[]transport.Peer] // see Node.Peers
	changed chan struct{}                    // triggers peerFile.save; capacity 1

	mu     sync.Mutex
	listed []transport.NodeID // ascending, with the removed nodes
	nodes  []metadata.Node    // as of the last applied change
	// confirmed is set once the metadata is at least as new as anything known at the start.
	confirmed bool
}

// Peers returns the other nodes that were not removed, sorted by ID. It shows a change of the
// metadata before the View does. The caller must not modify the slice.
func (n *Node) Peers() []transport.Peer {
	if list := n.roster.current.Load(); list != nil {
		return *list
	}
	return nil
}

// isPeer reports whether the transport admits a node, which the metadata need not show yet.
func (n *Node) isPeer(node transport.NodeID) bool {
	p, known := n.cluster.transport.Peer(node)
	return known && !p.Removed
}

// nodesChanged follows the nodes of the metadata. It does not block.
func (r *roster) nodesChanged(view *metadata.View) {
	n := r.node
	if !n.cluster.multiNode() || view.Version() < metadata.Version2 {
		return
	}
	n.flushers.RecordCommits()
	if self, listed := view.Node(n.NodeID()); listed {
		known := standing.Directory{Disk: self.Disk, Admitted: self.PeerAdmitted(), Removed: self.State == metadata.NodeRemoved}
		if reason, verdict := standing.Judge(uint32(self.ID), known, standing.Directory{Disk: n.dir.Identity.Disk(), Admitted: n.dir.Identity.Admitted()}); verdict != nil {
			n.expel(fmt.Errorf("%w: %s", verdict, reason))
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes = view.Nodes()
	r.followNodes()
}

// confirm drops the peers that the metadata does not list, which happens only if the metadata
// was recovered from an older replica. The node must have applied its own registration.
func (r *roster) confirm() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.confirmed = true
	if r.nodes != nil {
		r.followNodes()
	}
}

// followNodes passes roster.nodes to the transport. roster.mu must be held.
func (r *roster) followNodes() {
	var peers []transport.Peer
	for _, node := range r.nodes {
		peers = append(peers, transport.Peer{
			ID: transport.NodeID(node.ID), Address: node.Address, Disk: node.Disk, Admitted: node.PeerAdmitted(),
			Removed: node.State == metadata.NodeRemoved,
		})
	}
	for _, id := range r.listed {
		if !r.confirmed && !containsPeer(peers, id) {
			known, _ := r.node.cluster.transport.Peer(id)
			peers = append(peers, known)
		}
	}
	r.node.cluster.transport.SetPeers(peers)
	r.publish(peers)
}

// publish updates Peers and what depends on it, after the transport was given these peers.
// roster.mu must be held once the metadata group is open.
func (r *roster) publish(peers []transport.Peer) {
	n := r.node
	before := n.Peers()
	var current []transport.Peer
	r.listed = nil
	for _, p := range slices.SortedFunc(slices.Values(peers), func(a, b transport.Peer) int { return cmp.Compare(a.ID, b.ID) }) {
		known, ok := n.cluster.transport.Peer(p.ID)
		if !ok || slices.Contains(r.listed, p.ID) {
			continue // this node, or a duplicate
		}
		r.listed = append(r.listed, p.ID)
		if !known.Removed {
			current = append(current, known)
		}
	}
	r.current.Store(&current)
	n.peers.setPeers(current)
	for _, p := range current {
		if !containsPeer(before, p.ID) { // it may have connected while nothing was sent to it
			n.leaders.RequestFullSync(uint32(p.ID))
			n.faults.peerUp(p.ID)
		}
	}
	for _, p := range before {
		if !containsPeer(current, p.ID) {
			n.relay.forget(p.ID)
		}
	}
	workqueue.Signal(r.changed)
}

func containsPeer(peers []transport.Peer, node transport.NodeID) bool {
	return slices.ContainsFunc(peers, func(p transport.Peer) bool { return p.ID == node })
}

// listedPeers returns what the transport knows now of the listed peers, including removed ones.
func (r *roster) listedPeers() (peers []transport.Peer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range r.listed {
		known, _ := r.node.cluster.transport.Peer(id)
		peers = append(peers, known)
	}
	return peers
}

// recordAddress updates this node's peer address in the metadata, for the nodes that it cannot tell
// itself because their addresses have changed too, and for those that join later.
func (n *Node) recordAddress(ctx context.Context) error {
	self, listed := n.Topics().Node(n.NodeID())
	if !listed || self.Address == n.cfg.PeerAddress {
		return nil
	}
	if err := n.client.Execute(ctx, &metadata.SetAddress{Node: self.ID, Disk: n.dir.Identity.Disk(), Address: n.cfg.PeerAddress}); err != nil {
		return fmt.Errorf("record peer address %s: %w", n.cfg.PeerAddress, err)
	}
	n.env.Logger.Info("peer address changed", "address", n.cfg.PeerAddress, "previous", self.Address)
	return nil
}
