package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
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
	if l = limited; secure != nil {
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
