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
	// connectionsMax limits open HTTP connections; see limitListener.
	connectionsMax = 64
	// requestTimeout limits the time to send a request and, separately, to read the response.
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
	if l = limited; secure != nil {
		l = tls.NewListener(l, secure)
	}
	web := &http.Server{
		Handler: handler, ReadTimeout: requestTimeout, WriteTimeout: requestTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: headerBytesMax,
		ErrorLog: slog.NewLogLogger(&errorLog{Handler: log.Handler()}, slog.LevelWarn), ConnState: limited.noteState,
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

// limitListener limits the number of open connections. At the limit it closes an old one for each
// new one, so that clients that are silent, idle or slow cannot fail a health check.
type limitListener struct {
	net.Listener

	mu   sync.Mutex
	open []*limitConn // oldest first
}

// Accept implements net.Listener.
func (l *limitListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.open) == connectionsMax {
		at := l.victim()
		_ = l.open[at].Conn.Close()
		l.open = slices.Delete(l.open, at, at+1)
	}
	c := &limitConn{Conn: conn, listener: l, state: http.StateNew}
	l.open = append(l.open, c)
	return c, nil
}

// victim returns the index of the oldest connection in the most common state, so that a flood of
// one kind spares the others. l.mu must be held.
func (l *limitListener) victim() int {
	var counts [http.StateClosed + 1]int
	for _, c := range l.open {
		counts[c.state]++
	}
	most := slices.Max(counts[:])
	return slices.IndexFunc(l.open, func(c *limitConn) bool { return counts[c.state] == most })
}

// noteState is http.Server.ConnState.
func (l *limitListener) noteState(conn net.Conn, state http.ConnState) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	conn.(*limitConn).state = state
}

// limitConn counts against the limit of its listener until it is closed.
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
	l.open = slices.DeleteFunc(l.open, func(other *limitConn) bool { return other == c })
	return c.Conn.Close()
}
