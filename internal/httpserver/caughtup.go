package httpserver

import (
	"errors"
	"net/http"
	"sync/atomic"
)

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
