// Package httpserver is the HTTP side of a node: whether it lives, whether it is ready, its figures, and profiles of the process.
//
// Invariants:
//
//  1. What it says of the node is read from it when it is asked. There is no global registry.
//  2. Connections, the time that each may take and the bytes that a request makes it hold are bounded.
//
// A request: bounded.Accept -> net/http -> Handler -> a function of the node.
package httpserver

import (
	"io"
	"net/http"
	"net/http/pprof"
)

// Handler answers GET /livez with 200 as long as the process serves HTTP, and GET /readyz with 200 while ready reports
// true, else with 503; GET /metrics with the metrics; and, with profiles, /debug/pprof/ as net/http/pprof does.
func Handler(ready func() bool, metrics *Metrics, profiles bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		writeHealth(w, true)
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		writeHealth(w, ready())
	})
	mux.Handle("GET /metrics", metrics.handler())
	if profiles {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}

func writeHealth(w http.ResponseWriter, ok bool) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if !ok {
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = io.WriteString(w, "not ready\n")
		return
	}
	_, _ = io.WriteString(w, "ok\n")
}
