// Package httplimit runs an HTTP server with limits on its connections and requests, so that no client
// can make a health check fail. A node's HTTP port, the demo and --metrics-listen use it.
package httplimit

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/oncemq/oncemq/internal/base/panics"
)

const (
	// requestTimeout limits the time to send a request and, separately, to read the response.
	// The console sets a longer deadline for its responses.
	requestTimeout = 10 * time.Second
	// idleTimeout limits the time between two requests on a connection.
	idleTimeout = 30 * time.Second
	// These limit the memory of a request's header. A parsed line costs about 100 bytes.
	headerBytesMax, headerLinesMax = 16 << 10, 256
	// The range of Options.Connections.
	connectionsMin, connectionsMax = 192, 2048
)

// Options configures Serve.
type Options struct {
	// TLS is nil for plaintext.
	TLS *tls.Config
	// Connections, unless 0, lowers the limit on open connections.
	Connections int
	// TokenBytes is added to the limit on a request's header, for a server that takes large tokens.
	TokenBytes int
	Log        *slog.Logger
	Now        func() time.Time
	// Panics, if set, lets a panic end only its connection.
	Panics *panics.Guard
}

// Serve serves HTTP on l in the background, with limits on connections, time and header size, until
// the returned server is closed. It takes ownership of l. The server's Shutdown waits only for the
// responses to admitted requests for the console or the API.
func Serve(l net.Listener, handler http.Handler, o Options) *http.Server {
	limited := newLimitListener(l, o)
	web := &http.Server{
		Handler: guardHandler(o.Panics, limited.wrap(handler)), ReadTimeout: requestTimeout, WriteTimeout: requestTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: headerBytesMax + o.TokenBytes,
		ErrorLog:       slog.NewLogLogger(o.Log.Handler(), slog.LevelWarn), ConnState: limited.noteState, ConnContext: withConn,
	}
	web.RegisterOnShutdown(limited.closeCrowds)
	go func() {
		if err := web.Serve(limited); !errors.Is(err, http.ErrServerClosed) {
			o.Log.Error("HTTP server failed", "error", err)
		}
	}()
	return web
}
