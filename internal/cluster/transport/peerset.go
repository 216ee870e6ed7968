package transport

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
)

const (
	// firstAdmission is the Peer.Admitted of a founder's first disk.
	firstAdmission = 1
	// guestsMax limits the peers that SetPeers has not listed.
	guestsMax = 64
	// guestTicks is how long such a peer is kept without a connection: 1 min.
	guestTicks = 600
)

// peerSet is an immutable set of peers.
type peerSet struct {
	byID map[NodeID]*peer
	list []*peer // ascending
}

// peer returns the state of a node, or nil.
func (t *Transport) peer(node NodeID) *peer { return t.peers.Load().byID[node] }

// setPeer replaces the state of a node, or removes it if p is nil. t.setMu must be held.
func (t *Transport) setPeer(node NodeID, p *peer) {
	byID := make(map[NodeID]*peer)
	maps.Copy(byID, t.peers.Load().byID)
	byID[node] = p
	if p == nil {
		delete(byID, node)
	}
	list := slices.SortedFunc(maps.Values(byID), func(a, b *peer) int { return cmp.Compare(a.id, b.id) })
	t.peers.Store(&peerSet{byID, list})
}

// addPeer starts dialing a new peer. t.setMu must be held.
func (t *Transport) addPeer(cfg Peer) *peer {
	p := newPeer(t, cfg)
	t.setPeer(p.id, p)
	t.run(func() {
		for ch := range channels {
			t.running.Go(func() { p.keepDialing(ch) })
		}
	})
	return p
}

// SetPeers lists the nodes of the cluster; an entry for this node is ignored. The list may be
// stale: it never brings back an older disk or a removed node, and an address is tried in turn with
// the one that the peer gave itself. A replaced or removed peer is disconnected. One that is not
// listed is forgotten after a minute without a connection. The Handler must not call SetPeers.
func (t *Transport) SetPeers(peers []Peer) {
	t.setMu.Lock()
	defer t.setMu.Unlock()

	for _, p := range t.peers.Load().list {
		p.listed = false
	}

	for _, cfg := range peers {
		if cfg.ID == t.config.Self {
			continue
		}

		p := t.peer(cfg.ID)
		if p == nil {
			p = t.addPeer(cfg)
		}

		p.listed = true
		p.mu.Lock()
		p.merge(cfg)
		p.mu.Unlock()
	}
}

// Peer returns what is known of a node, from SetPeers and from the node itself. It does not block.
func (t *Transport) Peer(node NodeID) (known Peer, ok bool) {
	p := t.peer(node)
	if p == nil {
		return Peer{}, false
	}
	return *p.known.Load(), true
}

var (
	errDiskReplaced = errors.New("peer's data directory was replaced")
	errPeerRemoved  = errors.New("peer was removed from the cluster")
)

// merge adds to what is known of the peer, unless cfg is about an older disk. p.mu must be held.
func (p *peer) merge(cfg Peer) {
	known := *p.known.Load()
	cfg.Admitted = max(cfg.Admitted, firstAdmission)
	switch {
	case cfg.Admitted < known.Admitted:
		return
	case cfg.Admitted > known.Admitted && cfg.Disk != known.Disk:
		known = cfg
		p.closeAll(errDiskReplaced)
		p.fence.Admit(0)
	case cfg.Admitted > known.Admitted:
		known.Admitted = cfg.Admitted
		known.Removed = false
	}
	if cfg.Removed {
		known.Removed = true
		p.closeAll(errPeerRemoved)
	}

	known.Address = cmp.Or(known.Address, cfg.Address)
	before := p.known.Swap(&known)
	if *before != known || p.listedAddress != cfg.Address {
		p.listedAddress = cfg.Address
		p.redial()
	}
}

// meet returns the peer for a process that has introduced itself. An unknown node becomes a guest:
// this node's metadata may be behind, and could never catch up if the leader had joined since.
func (t *Transport) meet(node NodeID, r remote) (*peer, *rejection) {
	if p := t.peer(node); p != nil {
		return p, nil
	}
	if int32(node) <= 0 || node == t.config.Self {
		return nil, rejectf("node %d is not known to node %d", node, t.config.Self)
	}

	t.setMu.Lock()
	defer t.setMu.Unlock()

	// Another handshake may have added the node before the lock was taken.
	guests := 0
	for _, p := range t.peers.Load().list {
		if p.id == node {
			return p, nil
		}
		if !p.listed {
			guests++
		}
	}
	if guests >= guestsMax {
		return nil, rejectf("node %d is not known to node %d, which has already admitted %d unknown nodes",
			node, t.config.Self, guests)
	}
	return t.addPeer(Peer{ID: node, Address: r.address, Disk: r.disk, Admitted: r.admitted}), nil
}

// forgetGuests drops the unlisted peers that have had no connection for guestTicks.
func (t *Transport) forgetGuests(now int64) {
	t.setMu.Lock()
	defer t.setMu.Unlock()

	for _, p := range t.peers.Load().list {
		p.mu.Lock()
		if p.listed || p.connections > 0 {
			p.lastNeeded = now
		} else if now-p.lastNeeded >= guestTicks {
			p.forget()
			t.setPeer(p.id, nil)
		}
		p.mu.Unlock()
	}
}

// addressFor returns the address for a dial attempt. Attempts go through the addresses at which the
// peer may be, starting with the one that it last gave.
func (p *peer) addressFor(attempt int) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	addresses := []string{p.address()}
	for _, other := range []string{p.seedAddress, p.listedAddress} {
		if other != "" && !slices.Contains(addresses, other) {
			addresses = append(addresses, other)
		}
	}
	return addresses[attempt%len(addresses)]
}

func (p *peer) address() string { return p.known.Load().Address }

// learn records what an attached process has said about itself. p.mu must be held.
func (p *peer) learn(r remote) {
	if known := *p.known.Load(); r.address != "" && r.address != known.Address {
		p.t.config.Logger.Info("peer has a new address", "peer", p.id, "address", r.address, "previous", known.Address)
		known.Address = r.address
		p.known.Store(&known)
	}
	p.noteSequence(r, r.durable)
}

// seedInterval is how often a seed is probed while a peer is missing.
const seedInterval = time.Second

// probeSeed asks which node listens at a seed address, for as long as some peer is not connected.
// That finds peers whose addresses have changed, without the metadata and so without a quorum.
func (t *Transport) probeSeed(address string) {
	for {
		if t.needsSeed(address) {
			if err := t.probe(address); err != nil && !t.stopped() {
				t.log.info("failed to reach seed; retrying", "address", address, "error", cause(err))
			}
		}

		if !delay.Sleep(t.ctx, seedInterval) {
			return
		}
	}
}

// needsSeed reports whether a peer is missing, and the address is not that of a connected one.
func (t *Transport) needsSeed(address string) bool {
	list := t.peers.Load().list
	return slices.ContainsFunc(list, func(p *peer) bool { return !p.connected() && !p.known.Load().Removed }) &&
		!slices.ContainsFunc(list, func(p *peer) bool { return p.connected() && p.address() == address })
}

// probe sends a hello to anyNode, and has the node that accepts it dialed at this address.
func (t *Transport) probe(address string) error {
	ctx, cancel := context.WithTimeout(t.ctx, handshakeTimeout)
	defer cancel()
	nc, err := t.config.Dial(ctx, address)
	if err != nil {
		return err
	}
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { nc.Close() })()

	a, err := t.greet(nc, newFrameReader(nc, kib), control, anyNode)
	if err != nil || a.node == t.config.Self {
		return err
	}
	if rej := t.validateAccept(a, a.node); rej != nil {
		return rej
	}

	p, rej := t.meet(a.node, a.remote())
	if rej != nil {
		return rej
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	if p.seedAddress != address {
		p.seedAddress = address
		p.redial()
	}
	return nil
}
