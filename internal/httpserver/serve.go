package httpserver

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"
)

const (
	// connectionsMax limits open HTTP connections. Further connections are closed on accept.
	connectionsMax = 64
	// requestTimeout limits the time to send a request and, separately, to read the response.
	requestTimeout = 10 * time.Second
	// idleTimeout limits the time between two requests on a connection.
	idleTimeout = 30 * time.Second
	// headerBytesMax limits the memory that a request can hold.
	headerBytesMax = 16 << 10
)

// Serve serves HTTP on l in the background, with limits on connections, time and header size, until
// the returned server is closed. It takes ownership of l.
func Serve(l net.Listener, handler http.Handler, log *slog.Logger) *http.Server {
	web := &http.Server{
		Handler: handler, ReadTimeout: requestTimeout, WriteTimeout: requestTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: headerBytesMax,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
	go func() {
		if err := web.Serve(&limitListener{Listener: l, slots: make(chan struct{}, connectionsMax)}); !errors.Is(err, http.ErrServerClosed) {
			log.Error("HTTP server failed", "error", err)
		}
	}()
	return web
}

// limitListener limits the number of open connections. It closes excess connections instead of
// leaving them in the accept queue, where they would delay health checks.
type limitListener struct {
	net.Listener
	slots chan struct{} // one element per open connection
}

// Accept implements net.Listener.
func (b *limitListener) Accept() (net.Conn, error) {
	for {
		conn, err := b.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case b.slots <- struct{}{}:
			return &limitConn{Conn: conn, release: sync.OnceFunc(func() { <-b.slots })}, nil
		default:
			_ = conn.Close()
		}
	}
}

// limitConn holds a limitListener slot until it is closed.
type limitConn struct {
	net.Conn
	release func()
}

// Close implements net.Conn.
func (c *limitConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}
