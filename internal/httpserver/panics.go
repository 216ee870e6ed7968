package httpserver

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/base/panics"
)

// The Prometheus registry recovers every panic, even a failed invariant. This file puts a guard
// between it and the broker's code.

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
