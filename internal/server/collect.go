package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/server/request"
)

var (
	connectionsDesc = prometheus.NewDesc("oncemq_connections", "Connections of Kafka clients that are open.", nil, nil)
	waitingDesc     = prometheus.NewDesc("oncemq_produce_requests_waiting", "Produce requests that are read and not answered yet.", nil, nil)
	heldDesc        = prometheus.NewDesc("oncemq_request_memory_bytes",
		"Memory held for requests and answers beyond what each connection has of its own, by what it is for.", []string{"budget"}, nil)
	heldMaxDesc = prometheus.NewDesc("oncemq_request_memory_max_bytes", "What oncemq_request_memory_bytes may be at most; connections wait at the bound.",
		[]string{"budget"}, nil)
	sessionsDesc   = prometheus.NewDesc("oncemq_fetch_sessions", "Fetch sessions of consumers that are remembered.", nil, nil)
	rememberedDesc = prometheus.NewDesc("oncemq_fetch_session_partitions", "Partitions that all fetch sessions have together.", nil, nil)
	evictedDesc    = prometheus.NewDesc("oncemq_fetch_session_evictions_total", "Fetch sessions that were forgotten for want of room.", nil, nil)
)

// Describe implements prometheus.Collector.
func (s *Server) Describe(to chan<- *prometheus.Desc) {
	for _, c := range s.Metrics.Collectors() {
		c.Describe(to)
	}
	for _, d := range []*prometheus.Desc{connectionsDesc, waitingDesc, heldDesc, heldMaxDesc, sessionsDesc, rememberedDesc, evictedDesc} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (s *Server) Collect(to chan<- prometheus.Metric) {
	for _, c := range s.Metrics.Collectors() {
		c.Collect(to)
	}
	gauge := func(d *prometheus.Desc, value int64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	var open, waiting int64
	if g := s.serving.Load(); g != nil {
		open = int64(g.each(func(c *connection) { waiting += c.activity.inFlight.Load() }))
	}
	gauge(connectionsDesc, open)
	gauge(waitingDesc, waiting)
	sessions, size, evicted := s.Fetch.SessionStats()
	gauge(sessionsDesc, int64(sessions))
	gauge(rememberedDesc, int64(size.Partitions))
	to <- prometheus.MustNewConstMetric(evictedDesc, prometheus.CounterValue, float64(evicted))
	for _, b := range namedBudgets(&s.Budgets) {
		mem, most := b.budget.Reserved(), b.budget.Limit()
		gauge(heldDesc, mem, b.name)
		gauge(heldMaxDesc, most, b.name)
	}
}

// namedBudget is a budget by the name that operators see.
type namedBudget struct {
	name   string
	budget *memlimit.Budget
}

func namedBudgets(b *request.Budgets) []namedBudget {
	return []namedBudget{
		{"produce", &b.Produce}, {"produce_large_begun", &b.ProduceLargeStart}, {"produce_large", &b.ProduceLarge}, {"produce_partitions", &b.ProducePartitions},
		{"request", &b.Requests}, {"group_assignments", &b.Assignments}, {"request_decoded", &b.Decoded}, {"answer", &b.Responses},
	}
}
