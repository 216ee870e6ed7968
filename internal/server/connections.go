package server

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/security"
)

// abortTimeout is how long aborted connections get to exit. Only one that is blocked on a partition
// takes that long.
const abortTimeout = time.Second

// connections is the set of open connections of one Serve call.
type connections struct {
	// handlerCtx and stopping are those of each connection.
	handlerCtx context.Context
	stopping   <-chan struct{}

	mu        sync.Mutex
	stopped   bool
	open      map[*connection]struct{}
	admitted  sharedlimit.Ledger[security.Principal] // the connections that count for max.connections
	pending   pendingLogins
	reserve   pendingLogins              // see reserveMax
	byAddress sharedlimit.Ledger[string] // the open connections outside the reserve, by limitedAddress
	running   sync.WaitGroup
	// sasl is closed by watchUsers.
	sasl     chan struct{}
	saslOnce sync.Once
	// ticks is the reaper's clock. It starts at 1.
	ticks atomic.Int64
}

func newConnections() *connections {
	g := &connections{open: make(map[*connection]struct{}), sasl: make(chan struct{})}
	g.ticks.Store(1)
	return g
}

// start runs c, or fails with errServerStopping or the limit that c exceeds. A connection that needs a
// login is pending until admit.
func (g *connections) start(c *connection) error {
	a := g.add(c, c.server.connectionLimits(c.limitedAddress()))
	if a.exceeds == nil && a.err == nil {
		c.server.Metrics.ConnsAccepted.Inc()
	}
	return a.finish(c)
}

// add is the part of start that needs the lock.
func (g *connections) add(c *connection, limits connectionLimits) (a admission) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return admission{err: errServerStopping}
	}

	// Only the login shows whether the largest holder must give way, so it is worth trying if any
	// principal could get a place.
	claimant := c.session.Principal
	if c.needsLogin() {
		claimant = ""
	}

	address, delay := c.limitedAddress(), time.Duration(0)
	switch {
	case !g.hasPlace(claimant, limits.total):
		g.reject(&a, claimant)
	case !address.IsValid():
	case g.byAddress.Held(address.String()) >= int64(limits.perIP):
		a.exceeds = errConnectionsPerIP
	default:
		var ok bool
		if delay, ok = c.server.throttling.limiter.Connect(address); !ok {
			a.exceeds = errConnectionRate
			limits.dynamic = true
		}
	}

	switch {
	case a.exceeds != nil && (!limits.dynamic || !address.IsValid()):
		a.err = a.exceeds
		return a
	case a.exceeds != nil:
		c.exceeds = a.exceeds
		a.evicted = g.reserve.add(c.makePending(), address, reserveMax)
	case c.needsLogin():
		a.evicted = g.pending.add(c.makePending(), address, c.server.Config.PendingLoginsMax)
		g.countAddress(c, 1)
	default:
		g.takePlace(&a, c, claimant, limits.total)
		g.countAddress(c, 1)
	}

	g.open[c] = struct{}{}
	g.running.Go(func() {
		c.runAfter(delay)
		g.remove(c)
	})
	return a
}

// admit ends the pending login of c, unless it is in the reserve. It fails with errEvicted or
// errMaxConnections. Above a dynamic limit, c enters the reserve instead.
func (g *connections) admit(c *connection, principal security.Principal) error {
	if c.exceeds != nil {
		return nil
	}

	a := g.promote(c, principal, c.server.connectionLimits(c.limitedAddress()))
	c.limitTimeInReserve()
	return a.finish(c)
}

// promote is the part of admit that needs the lock.
func (g *connections) promote(c *connection, principal security.Principal, limits connectionLimits) (a admission) {
	g.mu.Lock()
	defer g.mu.Unlock()

	switch {
	case !g.pending.remove(c.pending):
		a.err = errEvicted
	case g.hasPlace(principal, limits.total):
		g.takePlace(&a, c, principal, limits.total)
	case limits.dynamic:
		g.reject(&a, principal)
		g.countAddress(c, -1)
		c.exceeds = a.exceeds
		a.evicted = g.reserve.add(c.pending, c.limitedAddress(), reserveMax)
	default:
		g.reject(&a, principal)
		a.err = a.exceeds
	}
	return a
}

func (g *connections) remove(c *connection) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.open, c)

	if c.exceeds != nil {
		g.reserve.remove(c.pending)
		return
	}
	g.pending.remove(c.pending)
	g.leavePlace(c)
	g.countAddress(c, -1)
}

func (g *connections) countAddress(c *connection, n int64) {
	if address := c.limitedAddress(); address.IsValid() {
		g.byAddress.Add(address.String(), n)
	}
}

// pendingLogins returns the number of pending connections.
func (g *connections) pendingLogins() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.pending.all)
}

// watchUsers makes the reaper look for deleted users from now on.
func (g *connections) watchUsers() { g.saslOnce.Do(func() { close(g.sasl) }) }

// each calls f for every open connection and returns their number. f must not block.
func (g *connections) each(f func(*connection)) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	for c := range g.open {
		f(c)
	}
	return len(g.open)
}

// stop closes all connections. It returns how many were aborted after timeout or once abort is
// closed, and how many of those are still blocked on a partition.
func (g *connections) stop(timeout time.Duration, abort <-chan struct{}, abortHandlers context.CancelFunc) (aborted, waiting int) {
	g.mu.Lock()
	g.stopped = true
	g.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		g.running.Wait()
		close(ended)
	}()
	g.each((*connection).stopReading)
	if wait(ended, abort, timeout) {
		return 0, 0
	}
	abortHandlers()
	aborted = g.each(func(c *connection) { c.abort(quiet(errServerStopping)) })
	if !wait(ended, nil, abortTimeout) {
		waiting = g.each(func(*connection) {})
	}
	return aborted, waiting
}

// wait reports whether done is closed within timeout and before abort, which may be nil.
func wait(done, abort <-chan struct{}, timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-abort:
		return false
	case <-timer.C:
		return false
	}
}

// pendingLogin is a connection to a TLS or SASL listener that has no principal yet, or one in the
// reserve.
type pendingLogin struct {
	conn *connection
	// ctx ends, with errEvicted, when the login is evicted.
	ctx    context.Context
	cancel context.CancelCauseFunc
	// spoke is set once the client has completed a TLS handshake or a request.
	spoke  atomic.Bool
	source *loginSource
}

// makePending sets c.pending and returns it.
func (c *connection) makePending() *pendingLogin {
	c.pending = &pendingLogin{conn: c}
	c.pending.ctx, c.pending.cancel = context.WithCancelCause(c.ctx)
	return c.pending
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
