package httpserver

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/panics"
)

// Both net/http and the Prometheus registry recover every panic, even a failed invariant. This file
// puts a guard between them and the broker's code.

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

// guardedCollector fails the scrape in which its collector panics.
type guardedCollector struct {
	prometheus.Collector
	guard *panics.Guard
}

// Collect implements prometheus.Collector.
func (c guardedCollector) Collect(to chan<- prometheus.Metric) {
	if err := c.guard.Run(panics.HTTP, func() { c.Collector.Collect(to) }, "path", "/metrics"); err != nil {
		to <- prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(err), err)
	}
}

// AddGuard adds the counts of guard, and runs the collectors that are added later under it.
func (m *Metrics) AddGuard(guard *panics.Guard) {
	m.guard = guard

	for source := range panics.Sources {
		options := prometheus.CounterOpts{
			Name:        "oncemq_panics_recovered_total",
			Help:        "Panics that ended one request or connection instead of the broker, by where they occurred: kafka, http, peer or schema.",
			ConstLabels: prometheus.Labels{"in": source.String()},
		}
		m.Add(prometheus.NewCounterFunc(options, func() float64 { return float64(guard.Count(source)) }))
	}
}
