// Package httpserver serves a node's health checks, Prometheus metrics and pprof profiles, and
// decides who may use its web console (package webui) and HTTP API (package api).
//
// Invariants:
//
//  1. Node metrics are read from the node at scrape time. There is no global registry.
//  2. The number of connections, the time per request and the memory per request are limited.
//  3. A request reaches the API only with the caller that the Gate has found for it.
//  4. Credentials count only if they have come over TLS or from loopback. The metrics token is exempt,
//     because it opens only what the same connection shows anyway.
//
// A request passes through package httplimit, TLS and the Gate, which applies Access and asks Login
// about credentials. It then reaches the console, the API or Handler, which calls into the node.
package httpserver

import (
	"errors"
	"io"
	"net/http"
	"net/http/pprof"
	"os"
	"strings"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// symbolBytesMax limits the addresses to look up, whose names pprof collects in memory.
const symbolBytesMax = 256 << 10

func isProbe(r *http.Request) bool { return r.URL.Path == "/livez" || r.URL.Path == "/readyz" }

// Handler returns the HTTP routes. GET /livez always responds with 200. GET /readyz responds with
// 200 while ready returns nil, and otherwise with 503 and the error on a second line. GET /metrics
// serves metrics. If profiles is set, /debug/pprof/ serves net/http/pprof.
func Handler(ready func() error, metrics *Metrics, profiles bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		writeHealth(w, nil)
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		writeHealth(w, ready())
	})
	mux.Handle("GET /metrics", metrics.handler())
	if profiles {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", writeCommandLine)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.Handle("/debug/pprof/symbol", http.MaxBytesHandler(http.HandlerFunc(pprof.Symbol), symbolBytesMax))
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}

// writeCommandLine is pprof.Cmdline without the passwords that URLs may have.
func writeCommandLine(w http.ResponseWriter, _ *http.Request) {
	var arguments []string
	for _, argument := range os.Args {
		arguments = append(arguments, secret.HideInURL(argument))
	}
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, strings.Join(arguments, "\x00")) // the client has gone
}

func writeHealth(w http.ResponseWriter, reason error) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if reason != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = io.WriteString(w, "not ready\n"+reason.Error()+"\n")
		return
	}
	_, _ = io.WriteString(w, "ok\n")
}

// WithCaughtUp adds GET /readyz?caught-up to next. It is like /readyz, but also responds with 503
// until catchingUp has returned "" once. Later lag does not count: under an overload all nodes may
// lag somewhere, and a load balancer would be left with none. catchingUp is called only after ready
// has returned nil.
func WithCaughtUp(next http.Handler, ready func() error, catchingUp func() string) http.Handler {
	var done atomic.Bool
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" && r.URL.Query().Has("caught-up") && !done.Load() {
			if err := ready(); err != nil {
				writeHealth(w, err)
				return
			}
			if reason := catchingUp(); reason != "" {
				writeHealth(w, errors.New(reason))
				return
			}
			done.Store(true)
		}
		next.ServeHTTP(w, r)
	})
}
