// Package web shows a run of the demo as a page in a browser.
//
// The server keeps the run's events and streams them to each page from the start, as server-sent
// events. The page, in the directory page, is embedded and has no build step. It derives all that
// it shows from a prefix of the events (state.js), and plays by making that prefix longer
// (player.js).
//
// Invariants:
//
//  1. The run never waits for a page.
//  2. The page loads nothing from another origin, and shows the text of events only as text.
package web

import (
	"embed"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/oncemq/oncemq/internal/httplimit"
)

//go:embed page
var files embed.FS

// contentSecurityPolicy allows only the page's own files. Trusted Types make the browser reject
// any string that is assigned as HTML.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; " +
	"img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; " +
	"frame-ancestors 'none'; require-trusted-types-for 'script'"

// Serve serves the page for feed on l in the background, until the returned server is closed. It
// takes ownership of l, and applies the limits of httplimit.Serve.
func Serve(l net.Listener, feed *Feed, log *slog.Logger) *http.Server {
	addr, _ := l.Addr().(*net.TCPAddr)
	return httplimit.Serve(l, handler(feed, addr != nil && addr.IP.IsLoopback()), httplimit.Options{Log: log, Now: feed.now})
}

// handler returns the routes. With localOnly it rejects requests for other host names: they come
// from a site that has pointed its own name at this machine (DNS rebinding).
func handler(feed *Feed, localOnly bool) http.Handler {
	page, _ := fs.Sub(files, "page") // fails only for an invalid name
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(page))
	mux.HandleFunc("GET /events", feed.stream)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", contentSecurityPolicy)
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		if localOnly && !isLocal(r.Host) {
			http.Error(w, "invalid Host header: must be localhost or a loopback address", http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// isLocal reports whether a Host header names this machine. Any port is accepted, so that the page
// works through a forwarded port.
func isLocal(header string) bool {
	host := (&url.URL{Host: header}).Hostname()
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
