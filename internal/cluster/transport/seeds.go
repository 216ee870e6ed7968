package transport

import (
	"context"
	"slices"
	"time"
)

// seedInterval is how often a seed is probed while a peer is missing.
const seedInterval = time.Second

// probeSeed asks which node listens at a seed address, for as long as some peer is not connected.
// That finds peers whose addresses have changed, without the metadata and so without a quorum.
// Addresses cannot change before the cluster is finalized.
func (t *Transport) probeSeed(address string) {
	for {
		if t.requires() >= Protocol2 && t.needsSeed(address) {
			if err := t.probe(address); err != nil && !t.stopped() {
				t.log.info("failed to reach seed; retrying", "address", address, "error", cause(err))
			}
		}
		select {
		case <-time.After(seedInterval):
		case <-t.ctx.Done():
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
