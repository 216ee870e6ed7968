package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
)

const (
	// requestTimeout limits the time to send a request and, separately, to read the response.
	// The console has consoleTimeout for its responses.
	requestTimeout = 10 * time.Second
	// idleTimeout limits the time between two requests on a connection.
	idleTimeout = 30 * time.Second
	// headerBytesMax limits the memory that a request can hold.
	headerBytesMax = 16 << 10
)

// Serve serves HTTP on l in the background, with limits on connections, time and header size, until
// the returned server is closed. It takes ownership of l. secure is nil for plaintext.
func Serve(l net.Listener, secure *tls.Config, handler http.Handler, log *slog.Logger) *http.Server {
	limited := &limitListener{Listener: l}
	l = limited
	if secure != nil {
		l = tls.NewListener(l, secure)
	}
	web := &http.Server{
		Handler: handler, ReadTimeout: requestTimeout, WriteTimeout: requestTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: headerBytesMax,
		ErrorLog: slog.NewLogLogger(&errorLog{Handler: log.Handler()}, slog.LevelWarn), ConnState: limited.noteState, ConnContext: withConn,
	}
	go func() {
		if err := web.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			log.Error("HTTP server failed", "error", err)
		}
	}()
	return web
}

// errorLog rate-limits the failed TLS handshakes that net/http logs.
type errorLog struct {
	slog.Handler
	handshakes loglimit.Limiter
}

// Handle implements slog.Handler.
func (e *errorLog) Handle(ctx context.Context, r slog.Record) error {
	detail, handshake := strings.CutPrefix(r.Message, "http: TLS handshake error from ")
	if !handshake {
		return e.Handler.Handle(ctx, r)
	}
	remote, reason, _ := strings.Cut(detail, ": ")
	if reason == "EOF" { // a TCP health check
		return nil
	}
	suppressed, ok := e.handshakes.Allow(r.Time)
	if !ok {
		return nil
	}
	r.Message = "TLS handshake failed on the HTTP port"
	r.Add("remote", remote, "reason", loglimit.Text(reason), "suppressed", suppressed)
	return e.Handler.Handle(ctx, r)
}

const (
	// connectionsMax limits the connections of probes, scrapes and clients that are not admitted.
	connectionsMax = 64
	// consoleConnectionsMax limits those of the console and the API. A browser opens up to six.
	consoleConnectionsMax = 128
)

// limitListener limits the number of open connections. At the limit it closes an old one for each
// new one, so that clients that are silent, idle or slow cannot fail a health check. A connection
// moves to a pool of its own with its first admitted console request, so that neither kind of
// client closes the connections of the other.
type limitListener struct {
	net.Listener

	mu               sync.Mutex // guards the pools and the states of their connections
	general, console pool
}

// pool lists open connections, oldest first.
type pool []*limitConn

// add appends c. At the limit it closes the oldest connection in the most common state, so that a
// flood of one kind spares the others.
func (p *pool) add(c *limitConn, limit int) {
	if len(*p) == limit {
		var counts [http.StateClosed + 1]int
		for _, c := range *p {
			counts[c.state]++
		}
		most := slices.Max(counts[:])
		victim := (*p)[slices.IndexFunc(*p, func(c *limitConn) bool { return counts[c.state] == most })]
		_ = victim.Conn.Close()
		p.remove(victim)
	}
	*p = append(*p, c)
}

// remove reports whether c was in the pool.
func (p *pool) remove(c *limitConn) bool {
	before := len(*p)
	*p = slices.DeleteFunc(*p, func(other *limitConn) bool { return other == c })
	return len(*p) < before
}

// Accept implements net.Listener.
func (l *limitListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &limitConn{Conn: conn, listener: l, state: http.StateNew}
	l.general.add(c, connectionsMax)
	return c, nil
}

func limitConnOf(conn net.Conn) *limitConn {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return conn.(*limitConn)
}

// noteState is http.Server.ConnState.
func (l *limitListener) noteState(conn net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	limitConnOf(conn).state = state
}

type connKey struct{}

// withConn is http.Server.ConnContext.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, limitConnOf(conn))
}

// countAsConsole moves the connection of a request to the console's pool.
func countAsConsole(ctx context.Context) {
	c, ok := ctx.Value(connKey{}).(*limitConn)
	if !ok {
		return
	}
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.general.remove(c) {
		l.console.add(c, consoleConnectionsMax)
	}
}

// limitConn counts against a limit of its listener until it is closed.
type limitConn struct {
	net.Conn
	listener *limitListener
	state    http.ConnState // guarded by listener.mu
}

// Close implements net.Conn.
func (c *limitConn) Close() error {
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	l.general.remove(c)
	l.console.remove(c)
	return c.Conn.Close()
}
