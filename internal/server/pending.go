package server

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/security"
)

// pendingLogin is a connection to a TLS or SASL listener that has no principal yet.
type pendingLogin struct {
	conn *connection
	// ctx ends, with errEvicted, when the login is evicted.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// spoke is set once the client has completed a TLS handshake or a request.
	spoke  atomic.Bool
	source *loginSource
}

// loginSource counts the pending logins of one IPv4 address or IPv6 /64 network.
type loginSource struct {
	network netip.Prefix
	logins  int
}

// pendingLogins limits the pending logins of a server. The zero value is empty. It is not safe for
// concurrent use.
type pendingLogins struct {
	all     []*pendingLogin // oldest first
	sources map[netip.Prefix]*loginSource
}

// add adds a login from address. If limit logins are pending, it removes and returns one of
// those.
func (p *pendingLogins) add(l *pendingLogin, address netip.Addr, limit int) (evicted *pendingLogin) {
	network := security.Network(address)
	l.source = p.sources[network]
	if l.source == nil {
		if p.sources == nil {
			p.sources = make(map[netip.Prefix]*loginSource)
		}
		l.source = &loginSource{network: network}
		p.sources[network] = l.source
	}
	l.source.logins++
	if len(p.all) >= limit {
		evicted = p.victim()
		p.remove(evicted)
	}
	p.all = append(p.all, l)
	return evicted
}

// victim returns the oldest login of the busiest sources. If most of theirs are silent, it returns
// the oldest of those, so that a flood spares the logins in progress behind the same address.
func (p *pendingLogins) victim() *pendingLogin {
	var oldest, oldestSilent *pendingLogin
	var busiest, silentLead int
	for _, l := range p.all {
		if l.source.logins > busiest {
			busiest, oldest, oldestSilent, silentLead = l.source.logins, l, nil, 0
		}
		switch {
		case l.source.logins < busiest:
		case l.spoke.Load():
			silentLead--
		default:
			silentLead++
			if oldestSilent == nil {
				oldestSilent = l
			}
		}
	}
	if silentLead > 0 {
		return oldestSilent
	}
	return oldest
}

// remove removes a login, and reports whether it was still pending.
func (p *pendingLogins) remove(l *pendingLogin) bool {
	at := slices.Index(p.all, l)
	if at < 0 {
		return false
	}
	p.all = slices.Delete(p.all, at, at+1)
	l.source.logins--
	if l.source.logins == 0 {
		delete(p.sources, l.source.network)
	}
	return true
}
