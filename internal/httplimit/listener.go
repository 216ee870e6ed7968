package httplimit

import (
	"cmp"
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/security"
)

// evictAfter is how long a connection must make no progress before it is closed for a new one.
const evictAfter = time.Second

// turnoverMax is how long it may take to start requests for half of the places. If that takes
// longer, requests are rejected instead of queued, because probes would wait behind them to connect.
const turnoverMax = 2 * time.Second

// limitListener limits the number of open connections.
//
// Near the limit, each response asks its client to close the connection. At the limit, new clients
// wait. So that silent, idle or slow clients cannot fail a health check, the listener then closes
// connections of the largest crowd. A connection with an admitted request for the console or the API
// is in no crowd.
//
// Those requests run on up to three quarters of the places, and on another eighth if their owner has
// no more than a browser sends. Further ones wait; see turnoverMax.
type limitListener struct {
	net.Listener
	options    Options
	places     chan struct{} // has an element for each open connection
	closed     context.Context
	stop       context.CancelFunc
	handshakes loglimit.Limiter
	limitLog   sharedlimit.Log

	mu       sync.Mutex
	crowds   map[crowd]*list.List // of *limitConn, in the order of their last progress
	requests map[string]int       // the running ones
	running  int
	waiting  []*limitConn // in arrival order
	turnover time.Time    // when starts last reached half of the places
	starts   int          // of requests since then

	shuttingDown bool // see closeCrowds
}

// crowd is the connections from one network in one state.
type crowd struct {
	network netip.Prefix
	state   http.ConnState
}

func newLimitListener(inner net.Listener, o Options) *limitListener {
	limit := min(max(cmp.Or(o.Connections, connectionsMax), connectionsMin), connectionsMax)
	l := &limitListener{
		Listener: inner, options: o, places: make(chan struct{}, limit),
		crowds: make(map[crowd]*list.List), requests: make(map[string]int),
	}
	l.closed, l.stop = context.WithCancel(context.Background())
	return l
}

// Accept implements net.Listener.
func (l *limitListener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if !l.awaitPlace() {
		_ = socket.Close()
		return nil, net.ErrClosed
	}
	remote, _ := netip.ParseAddrPort(socket.RemoteAddr().String())
	c := &limitConn{Conn: socket, socket: socket, listener: l, crowd: crowd{network: security.Network(remote.Addr().Unmap())}}
	if l.options.TLS != nil {
		c.Conn = tls.Server(socket, l.options.TLS)
	}
	return c, nil
}

// Close implements net.Listener.
func (l *limitListener) Close() error {
	l.stop()
	return l.Listener.Close()
}

// awaitPlace returns false if the listener is closed first.
func (l *limitListener) awaitPlace() bool {
	for {
		if len(l.places) == cap(l.places) {
			l.evict()
		}
		select {
		case l.places <- struct{}{}:
			return true
		case <-l.closed.Done():
			return false
		case <-time.After(evictAfter / 10):
		}
	}
}

// evict closes the first connection of the largest crowd, if that has stalled.
func (l *limitListener) evict() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.options.Now().Sub(l.turnover) < turnoverMax { // responses free places fast enough
		return
	}
	var victim *limitConn
	most := 0
	for _, members := range l.crowds {
		if first, n := members.Front().Value.(*limitConn), members.Len(); n > most || n == most && first.since.Before(victim.since) {
			victim, most = first, n
		}
	}
	if victim != nil && l.options.Now().Sub(victim.since) >= evictAfter {
		l.drop(victim)
		_ = victim.socket.Close()
	}
}

// closeCrowds closes the connections without an admitted request, now and whenever one joins a crowd.
// Otherwise a client that has sent nothing, or half a header, would delay a shutdown.
func (l *limitListener) closeCrowds() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.shuttingDown = true
	for _, members := range l.crowds {
		for m := members.Front(); m != nil; m = m.Next() {
			_ = m.Value.(*limitConn).socket.Close()
		}
	}
}

// drop frees the place of c. It requires l.mu.
func (l *limitListener) drop(c *limitConn) {
	if !c.dropped {
		l.unlist(c)
		c.dropped = true
		<-l.places
	}
}

// unlist removes c from its crowd, or ends its admitted request. It requires l.mu.
func (l *limitListener) unlist(c *limitConn) {
	if c.member != nil {
		l.crowds[c.crowd].Remove(c.member)
		if l.crowds[c.crowd].Len() == 0 {
			delete(l.crowds, c.crowd)
		}
	}
	if c.running {
		l.finish(c)
	} else if c.owner != nil {
		l.waiting = slices.DeleteFunc(l.waiting, func(other *limitConn) bool { return other == c })
	}
	c.member, c.owner = nil, nil
}

// noteState is http.Server.ConnState.
func (l *limitListener) noteState(conn net.Conn, state http.ConnState) {
	c := conn.(*limitConn)
	c.headerLines.Store(0)
	c.inHeader.Store(state != http.StateActive)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.enlist(c, state)
	if l.shuttingDown {
		_ = c.socket.Close()
	}
}

// enlist moves c to the end of the crowd for state. It requires l.mu.
func (l *limitListener) enlist(c *limitConn, state http.ConnState) {
	if c.dropped {
		return
	}
	l.unlist(c)
	c.crowd.state, c.since = state, l.options.Now()
	if l.crowds[c.crowd] == nil {
		l.crowds[c.crowd] = list.New()
	}
	c.member = l.crowds[c.crowd].PushBack(c)
}

// wrap applies the limits that need a response.
func (l *limitListener) wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if len(l.places) > cap(l.places)/8*7 {
			w.Header().Set("Connection", "close")
		}
		if len(r.Header) > headerLinesMax {
			http.Error(w, errHeaderLines.Error(), http.StatusRequestHeaderFieldsTooLarge)
			return
		}

		// net/http sets this field only if it sees the TLS connection itself.
		if secure, ok := r.Context().Value(connKey{}).(*limitConn).Conn.(*tls.Conn); ok {
			r.TLS = new(secure.ConnectionState())
		}
		next.ServeHTTP(w, r)
	})
}

type connKey struct{}

// withConn is http.Server.ConnContext.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// Hold waits until a request may run, and keeps its connection open until the response is written.
// owner names the callers that share one allowance. If it returns false, the request must not run.
func Hold(ctx context.Context, owner string) bool {
	c, ok := ctx.Value(connKey{}).(*limitConn)
	if !ok || c.listener.hold(c, owner) {
		return true
	}

	l := c.listener
	l.limitLog.Write(l.options.Log, l.options.Now(), l.rejection(owner))
	return false
}

func (l *limitListener) rejection(claimant string) sharedlimit.Event {
	l.mu.Lock()
	defer l.mu.Unlock()

	var running sharedlimit.Ledger[string]
	for owner, requests := range l.requests {
		running.Add(owner, int64(requests))
	}
	return running.Rejection(sharedlimit.HTTPRequests, claimant)
}

// hold is Hold for a connection of l.
func (l *limitListener) hold(c *limitConn, owner string) bool {
	const browserRequests = 6
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.dropped {
		return false
	}
	l.unlist(c)
	c.owner = &owner
	if l.running < 6*l.eighth() || l.running < 7*l.eighth() && l.requests[owner] < browserRequests {
		l.start(c)
		return true
	}
	l.awaitStart(c)
	if !c.running {
		l.enlist(c, http.StateActive)
	}
	return c.running
}

func (l *limitListener) eighth() int { return cap(l.places) / 8 }

// awaitStart queues the request of c until it starts or the queue stalls. It requires l.mu, which it
// releases meanwhile.
func (l *limitListener) awaitStart(c *limitConn) {
	l.waiting, c.wake = append(l.waiting, c), make(chan struct{})
	for !c.running && !c.dropped {
		left := l.turnover.Add(turnoverMax).Sub(l.options.Now())
		if left <= 0 {
			return
		}
		l.mu.Unlock()
		select {
		case <-c.wake:
		case <-time.After(left):
		}
		l.mu.Lock()
	}
}

// start lets the request of c run. It requires l.mu.
func (l *limitListener) start(c *limitConn) {
	c.running = true
	l.running++
	l.requests[*c.owner]++
	l.starts = (l.starts + 1) % (4 * l.eighth())
	if l.starts == 0 {
		l.turnover = l.options.Now()
	}
}

// finish ends the running request of c, and starts the next one. It requires l.mu.
func (l *limitListener) finish(c *limitConn) {
	c.running = false
	l.running--
	l.requests[*c.owner]--
	if l.requests[*c.owner] == 0 {
		delete(l.requests, *c.owner)
	}
	if len(l.waiting) > 0 && l.running < 6*l.eighth() {
		next := l.waiting[0]
		l.waiting = l.waiting[1:]
		l.start(next)
		close(next.wake)
	}
}
