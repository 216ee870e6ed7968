package peers

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// Directory is the part of the transport that keeps the newest disk and address of each node.
type Directory interface {
	SetPeers([]transport.Peer)
	Peer(transport.NodeID) (known transport.Peer, ok bool)
}

// Change is an update of a Roster.
type Change struct {
	Current      []transport.Peer
	Joined, Left []transport.NodeID
}

// Roster tracks the other nodes of the cluster. They come from the identity and the peers file at
// first, and then from the metadata. Until this node has registered, its metadata
// may be older than those files, so it only adds to them.
type Roster struct {
	transport Directory
	onChange  func(Change)

	current atomic.Pointer[[]transport.Peer] // see Peers

	mu     sync.Mutex
	listed []transport.NodeID // ascending, with the removed nodes
	nodes  []metadata.Node    // as of the last applied change
	// confirmed is set once the metadata is at least as new as anything known at the start.
	confirmed bool
}

// Init prepares an empty roster. onChange is called once Peers shows a change, and must not block.
func (r *Roster) Init(t Directory, onChange func(Change)) {
	r.transport = t
	r.onChange = onChange
}

// Start lists the peers that the transport was created with.
func (r *Roster) Start(peers []transport.Peer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.publish(peers)
}

// Peers returns the other nodes that were not removed, sorted by ID. The caller must not modify the
// slice.
func (r *Roster) Peers() []transport.Peer {
	if list := r.current.Load(); list != nil {
		return *list
	}
	return nil
}

// Admits reports whether the transport admits a node, which the metadata need not show yet.
func (r *Roster) Admits(node transport.NodeID) bool {
	p, known := r.transport.Peer(node)
	return known && !p.Removed
}

// Follow takes the nodes of the metadata. It does not block.
func (r *Roster) Follow(nodes []metadata.Node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes = nodes
	r.followNodes()
}

// Confirm drops the peers that the metadata does not list, which happens only if the metadata
// was recovered from an older replica. The node must have applied its own registration.
func (r *Roster) Confirm() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.confirmed = true
	if r.nodes != nil {
		r.followNodes()
	}
}

// followNodes passes r.nodes to the transport. r.mu must be held.
func (r *Roster) followNodes() {
	var peers []transport.Peer
	for _, node := range r.nodes {
		peers = append(peers, transport.Peer{
			ID:       transport.NodeID(node.ID),
			Address:  node.Address,
			Disk:     node.Disk,
			Admitted: node.PeerAdmitted(),
			Removed:  node.State == metadata.NodeRemoved,
		})
	}

	for _, id := range r.listed {
		if !r.confirmed && !contains(peers, id) {
			known, _ := r.transport.Peer(id)
			peers = append(peers, known)
		}
	}

	r.transport.SetPeers(peers)
	r.publish(peers)
}

// publish updates Peers after the transport was given these peers. r.mu must be held.
func (r *Roster) publish(peers []transport.Peer) {
	var current []transport.Peer
	r.listed = nil
	byID := func(a, b transport.Peer) int { return cmp.Compare(a.ID, b.ID) }
	for _, p := range slices.SortedFunc(slices.Values(peers), byID) {
		known, ok := r.transport.Peer(p.ID)
		if !ok || slices.Contains(r.listed, p.ID) {
			continue // this node, or a duplicate
		}
		r.listed = append(r.listed, p.ID)
		if !known.Removed {
			current = append(current, known)
		}
	}

	before := r.Peers()
	r.current.Store(&current)
	r.onChange(Change{Current: current, Joined: onlyIn(current, before), Left: onlyIn(before, current)})
}

// onlyIn returns the nodes of a that b lacks.
func onlyIn(a, b []transport.Peer) (nodes []transport.NodeID) {
	for _, p := range a {
		if !contains(b, p.ID) {
			nodes = append(nodes, p.ID)
		}
	}
	return nodes
}

func contains(peers []transport.Peer, node transport.NodeID) bool {
	return slices.ContainsFunc(peers, func(p transport.Peer) bool { return p.ID == node })
}

// Listed returns what the transport knows now of the listed peers, including removed ones.
func (r *Roster) Listed() (peers []transport.Peer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range r.listed {
		known, _ := r.transport.Peer(id)
		peers = append(peers, known)
	}
	return peers
}
