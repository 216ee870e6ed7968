// Package scrape exports state to Prometheus by reading it at each scrape.
//
// A metric without labels is declared in the statement that reports its value. A metric with labels
// is declared once as a Family, because a scrape may have thousands of its series.
//
// Invariants:
//
//  1. A Func runs only during a scrape, so registering it reads no state.
package scrape

import "github.com/prometheus/client_golang/prometheus"

// Func is a prometheus.Collector that describes no metrics in advance. Unlike a
// prometheus.CollectorFunc, it does not run when it is registered, and its metrics may come and go.
// The registry still rejects a scrape with duplicate or inconsistent series.
type Func func(Sink)

// Describe implements prometheus.Collector.
func (Func) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (f Func) Collect(to chan<- prometheus.Metric) { f(to) }

// Family describes a metric with labels.
type Family struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

// Gauges declares a gauge with the given label names.
func Gauges(name, help string, labels ...string) Family {
	return Family{prometheus.NewDesc(name, help, labels, nil), prometheus.GaugeValue}
}

// Counters declares a counter with the given label names.
func Counters(name, help string, labels ...string) Family {
	return Family{prometheus.NewDesc(name, help, labels, nil), prometheus.CounterValue}
}

// Sink receives the samples of one scrape.
type Sink chan<- prometheus.Metric

// Put reports one series of a family. It panics unless each label has a value in valid UTF-8.
func (s Sink) Put(f Family, value float64, labels ...string) {
	s <- prometheus.MustNewConstMetric(f.desc, f.kind, value, labels...)
}

// Gauge reports a gauge without labels.
func (s Sink) Gauge(name string, value float64, help string) { s.Put(Gauges(name, help), value) }

// Counter reports a counter without labels.
func (s Sink) Counter(name string, value float64, help string) { s.Put(Counters(name, help), value) }

// OneIf returns the value of a condition.
func OneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
