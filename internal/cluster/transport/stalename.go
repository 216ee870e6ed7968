package transport

import (
	"errors"
	"net"
	"net/netip"
)

const (
	// staleNameTicks is how long an outdated DNS record is expected to stay in caches: 30 s, the
	// default of Kubernetes and of Java.
	staleNameTicks = 300
	// oneWayTicksMax is how long a peer may take to connect back: 7 s, which outlasts one dial.
	oneWayTicksMax = 70
)

// dialSource dials the IP address from which the peer is connected, after its host name has failed
// at the address resolved. It returns nil if there is no other address, or the dial fails.
//
// A recreated pod keeps its name and gets a new IP address. It reaches its peers at once, but is
// useless until they reach it too, and their resolvers still have the old address or none. The
// handshake verifies the peer as at any other address. Behind a NAT the dial just fails.
func (p *peer) dialSource(ch channel, resolved string) *connection {
	p.mu.Lock()
	in := p.attached[accepted][control]
	p.mu.Unlock()

	host, port, err := net.SplitHostPort(p.address())
	if in == nil || err != nil || net.ParseIP(host) != nil {
		return nil
	}

	ip, err := netip.ParseAddr(remoteHost(in.nc))
	if err != nil || ip.IsLoopback() { // a proxy on this machine
		return nil
	}

	source := net.JoinHostPort(ip.String(), port)
	if source == resolved { // the name is right, and the peer has returned during the dial
		return nil
	}

	c, err := p.dial(ch, source)
	if err != nil {
		return nil
	}

	p.recordAnswer(ch, source, nil, 0)
	p.staleNameUntil.Store(p.t.ticks.Load() + staleNameTicks)
	p.t.log.info("peer's DNS record may be outdated; using the address from which it connected",
		"peer", p.id, "address", p.address(), "source", source)
	return c
}

// resolvedAddress returns the IP address and port at which a dial has failed, or "" if it is unknown.
func resolvedAddress(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Addr != nil {
		return op.Addr.String()
	}
	return ""
}

// NameMayBeStale reports whether a running peer was recently unreachable under its host name, as it
// may still be for clients.
func (t *Transport) NameMayBeStale(node NodeID) bool {
	p := t.peer(node)
	return p != nil && t.ticks.Load() < p.staleNameUntil.Load()
}

// checkDialedBack logs a peer that accepts this node's connections but opens none, since only the
// peer sees its dials fail. It is called on each tick, with p.mu held.
func (p *peer) checkDialedBack() {
	if p.attached[dialed][control] == nil || p.attached[accepted][control] != nil {
		p.oneWayTicks = 0
		return
	}
	p.oneWayTicks++
	if p.oneWayTicks%oneWayTicksMax == 0 {
		p.t.log.warn("peer has not connected back to this node", "peer", p.id, "advertised", p.t.config.Address,
			"hint", "the peer may have an outdated DNS record; otherwise check --peer-advertise and firewalls")
	}
}
