package httpserver

import (
	"cmp"
	"container/list"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/security"
)

// evictAfter is how long a connection must make no progress before it is closed for a new one.
const evictAfter = time.Second

// limitListener limits the number of open connections.
//
// Near the limit, each response asks its client to close the connection. At the limit, new clients
// wait. So that silent, idle or slow clients cannot fail a health check, the listener then closes
// connections of the largest crowd. A connection with an admitted request for the console or the API
// is in no crowd, and such connections never take all places.
type limitListener struct {
	net.Listener
	options    Options
	places     chan struct{} // has an element for each open connection
	closed     context.Context
	stop       context.CancelFunc
	handshakes loglimit.Limiter

	mu       sync.Mutex
	crowds   map[crowd]*list.List // of *limitConn, in the order of their last progress
	requests map[api.Owner]int    // the admitted ones
	admitted int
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
		crowds: make(map[crowd]*list.List), requests: make(map[api.Owner]int),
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
	if c.owner != nil {
		l.admitted--
		l.requests[*c.owner]--
		if l.requests[*c.owner] == 0 {
			delete(l.requests, *c.owner)
		}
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
		next.ServeHTTP(w, r)
	})
}

type connKey struct{}

// withConn is http.Server.ConnContext.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// holdConnection keeps the connection of a request open until its response is written. If it returns
// false, the request must not run. Requests may take three quarters of the places, and another
// eighth if their owner has no more than a browser sends.
func holdConnection(ctx context.Context, owner api.Owner) bool {
	const browserRequests = 6
	c, ok := ctx.Value(connKey{}).(*limitConn)
	if !ok {
		return true
	}
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	eighth := cap(l.places) / 8
	if c.dropped || l.admitted >= 7*eighth || l.admitted >= 6*eighth && l.requests[owner] >= browserRequests {
		return false
	}
	l.unlist(c)
	c.owner = &owner
	l.admitted++
	l.requests[owner]++
	return true
}
