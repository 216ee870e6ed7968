package server

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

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
	admitted  int // the open connections that have a principal
	pending   pendingLogins
	reserve   pendingLogins      // see reserveMax
	byAddress map[netip.Addr]int // the open connections outside the reserve, by limitedAddress
	running   sync.WaitGroup
	// sasl is closed by watchUsers.
	sasl     chan struct{}
	saslOnce sync.Once
	// ticks is the reaper's clock. It starts at 1.
	ticks atomic.Int64
}

func newConnections() *connections {
	g := &connections{open: make(map[*connection]struct{}), byAddress: make(map[netip.Addr]int), sasl: make(chan struct{})}
	g.ticks.Store(1)
	return g
}

// start runs c, or fails with errServerStopping or the limit that c exceeds. A connection that needs a
// login is pending until admit. It may evict another pending one, as may one that enters the reserve.
func (g *connections) start(c *connection) error {
	evicted, err := g.add(c, c.server.connectionLimits(c.limitedAddress()))
	if c.exceeds != nil {
		c.server.rejectConnection(c, c.exceeds)
	} else if err == nil {
		c.server.Metrics.ConnsAccepted.Inc()
	}
	if evicted != nil {
		evicted.cancel(errEvicted)
		evicted.conn.abort(quiet(errEvicted)) // frees its file descriptor before the next Accept
	}
	return err
}

// add is the part of start that needs the lock.
func (g *connections) add(c *connection, limits connectionLimits) (evicted *pendingLogin, _ error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	address, delay := c.limitedAddress(), time.Duration(0)
	switch {
	case g.stopped:
		return nil, errServerStopping
	case g.admitted >= limits.total:
		c.exceeds = errMaxConnections
	case !address.IsValid():
	case g.byAddress[address] >= limits.perIP:
		c.exceeds = errConnectionsPerIP
	default:
		var ok bool
		if delay, ok = c.server.throttling.limiter.Connect(address); !ok {
			c.exceeds, limits.dynamic = errConnectionRate, true
		}
	}
	switch {
	case c.exceeds != nil && (!limits.dynamic || !address.IsValid()):
		return nil, c.exceeds
	case c.exceeds != nil:
		evicted = g.reserve.add(c.makePending(), address, reserveMax)
	case c.needsLogin():
		evicted = g.pending.add(c.makePending(), address, c.server.Config.PendingLoginsMax)
		g.byAddress[address]++
	default:
		c.admitted, g.admitted = true, g.admitted+1
		g.byAddress[address]++
	}
	g.open[c] = struct{}{}
	g.running.Go(func() {
		c.runAfter(delay)
		g.remove(c)
	})
	return evicted, nil
}

// admit ends the pending login of c, unless it is in the reserve. It fails with errEvicted or
// errMaxConnections.
func (g *connections) admit(c *connection) error {
	limit := c.server.connectionLimits(c.limitedAddress()).total
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case c.exceeds != nil:
		return nil
	case !g.pending.remove(c.pending):
		return errEvicted
	case g.admitted >= limit:
		return errMaxConnections
	}
	c.admitted, g.admitted = true, g.admitted+1
	return nil
}

func (g *connections) remove(c *connection) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.open, c)
	switch {
	case c.exceeds != nil:
		g.reserve.remove(c.pending)
		return
	case c.admitted:
		g.admitted--
	default:
		g.pending.remove(c.pending)
	}
	address := c.limitedAddress()
	g.byAddress[address]--
	if g.byAddress[address] == 0 {
		delete(g.byAddress, address)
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
