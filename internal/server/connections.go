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

	mu       sync.Mutex
	stopped  bool
	open     map[*connection]struct{}
	admitted int // the open connections that have a principal
	pending  pendingLogins
	running  sync.WaitGroup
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

// start runs c. It fails with errServerStopping after stop, or with errMaxConnections if limit
// connections are already admitted. If c needs a login, it is pending until admit, and may evict
// another pending connection.
func (g *connections) start(c *connection, limit int) error {
	g.mu.Lock()
	if g.stopped {
		g.mu.Unlock()
		return errServerStopping
	}
	if g.admitted >= limit {
		g.mu.Unlock()
		return errMaxConnections
	}
	var evicted *pendingLogin
	if c.needsLogin() {
		c.pending = &pendingLogin{conn: c}
		c.pending.ctx, c.pending.cancel = context.WithCancelCause(c.ctx)
		evicted = g.pending.add(c.pending, c.session.Address, c.server.Config.PendingLoginsMax)
	} else {
		c.admitted, g.admitted = true, g.admitted+1
	}
	g.open[c] = struct{}{}
	g.running.Go(func() {
		c.run()
		g.remove(c)
	})
	g.mu.Unlock()
	if evicted != nil {
		evicted.cancel(errEvicted)
		evicted.conn.abort(quiet(errEvicted)) // frees its file descriptor before the next Accept
	}
	return nil
}

// admit ends the pending login of c. It fails with errEvicted, or with errMaxConnections if limit
// connections are already admitted.
func (g *connections) admit(c *connection, limit int) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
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
	if c.admitted {
		g.admitted--
	} else {
		g.pending.remove(c.pending)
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
