package httplimit

import (
	"net/http"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/panics"
)

// net/http recovers every panic, even a failed invariant. This file puts a guard between it and the
// handlers.

// guardHandler closes the connection of a request that panics. It sends no status, because a part of
// the response may have been sent, and because clients repeat a write after status 500.
func guardHandler(guard *panics.Guard, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		finished := false
		serve := func() {
			defer recoverAbort()
			next.ServeHTTP(w, r)
			finished = true
		}

		_ = guard.Run(panics.HTTP, serve, "remote", r.RemoteAddr, "path", loglimit.Text(r.URL.Path))
		if !finished {
			panic(http.ErrAbortHandler)
		}
	})
}

// recoverAbort recovers only the panic with which a handler cuts its response off on purpose.
func recoverAbort() {
	if value := recover(); value != nil && value != http.ErrAbortHandler {
		panic(value)
	}
}
