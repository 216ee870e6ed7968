package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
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
		own := standing.Directory{Disk: n.dir.Identity.Disk(), Admitted: n.dir.Identity.Admitted()}
		if reason, verdict := standing.Judge(uint32(self.ID), known, own); verdict != nil {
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

// peersSaveInterval is how often the peers file is rewritten if only state sequences have changed.
const peersSaveInterval = 10 * time.Second

// peerFile is the state of the peers file.
type peerFile struct {
	node *Node

	mu     iolock.Mutex
	saved  datadir.PeersRecord
	failed bool // the last write failed, and that was logged
}

// load reads the peers file. It returns an empty record if the file is unusable.
func (f *peerFile) load() datadir.PeersRecord {
	r, err := f.node.dir.ReadPeers()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.node.env.Logger.Warn("ignoring unreadable peers file", "file", f.node.dir.PeersPath(), "error", err)
	}
	f.saved = r
	return r
}

// run saves the peers whenever they change, until the node is closed.
func (f *peerFile) run() {
	silentSince := map[transport.NodeID]time.Time{}
	save := func() { f.save(silentSince) }
	workqueue.Repeat(f.node.running, peersSaveInterval, f.node.roster.changed, save)
	save()
}

// save writes the peers file if it is out of date. A full disk's space is left to the logs.
func (f *peerFile) save(silentSince map[transport.NodeID]time.Time) {
	if f.node.space.Full() || f.node.expulsion.cause() != nil {
		return
	}
	listed := f.node.roster.listedPeers()
	f.update(func(r *datadir.PeersRecord) {
		var peers []datadir.PeerRecord
		for _, p := range listed {
			record := datadir.PeerRecord{
				ID: p.ID, Address: p.Address, Disk: p.Disk, Admitted: p.Admitted, Removed: p.Removed,
				Durable: p.Durable, Process: p.Process, GoneAt: r.Peer(p.ID).GoneAt,
			}
			record.GoneAt = f.goneAt(record, silentSince)
			peers = append(peers, record)
		}
		r.Peers = peers
	})
}

// goneAt returns the new GoneAt of a peer. A peer is gone once neither this node nor those that it
// reaches have been connected to it for standing.PeerWait. Only a node with a majority can tell.
// Otherwise each restart would stop a cluster of three for that long while one machine is dead.
func (f *peerFile) goneAt(p datadir.PeerRecord, silentSince map[transport.NodeID]time.Time) int64 {
	if _, relayed := f.node.relay.via(p.ID); relayed || p.Removed || f.node.Up(int32(p.ID)) {
		delete(silentSince, p.ID)
		return 0
	}
	if !f.node.client.LeaseValid() {
		delete(silentSince, p.ID)
		return p.GoneAt
	}
	if silentSince[p.ID].IsZero() {
		silentSince[p.ID] = monotonic.Now()
	}
	if now := f.node.env.Clock.Now(); p.WasGone(now) || monotonic.Since(silentSince[p.ID]) >= standing.PeerWait {
		return now.UnixMilli()
	}
	return 0
}

// update writes a change of the peers file. A failure is only logged.
func (f *peerFile) update(change func(*datadir.PeersRecord)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.saved
	change(&next)
	if slices.Equal(next.Peers, f.saved.Peers) && next.Restored == f.saved.Restored {
		return
	}
	err := f.node.dir.WritePeers(next)
	if err == nil {
		f.saved = next
	} else if !f.failed {
		f.node.env.Logger.Warn("failed to write peers file", "file", f.node.dir.PeersPath(), "error", err)
	}
	f.failed = err != nil
}
