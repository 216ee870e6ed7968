package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/server/request"
)

var (
	connectionsDesc = prometheus.NewDesc("oncemq_connections", "Open Kafka client connections.", nil, nil)
	pendingDesc     = prometheus.NewDesc("oncemq_connections_pending", "Open connections that have not completed their TLS handshake or SASL login.", nil, nil)
	waitingDesc     = prometheus.NewDesc("oncemq_produce_requests_waiting", "Produce requests that have been read and await a response.", nil, nil)
	memoryDesc      = prometheus.NewDesc("oncemq_request_memory_bytes",
		"Memory reserved for requests and responses beyond each connection's own allowance, by budget.", []string{"budget"}, nil)
	memoryMaxDesc = prometheus.NewDesc("oncemq_request_memory_max_bytes", "Limit of oncemq_request_memory_bytes; connections wait at the limit.",
		[]string{"budget"}, nil)
	aclsDesc              = prometheus.NewDesc("oncemq_acls", "ACLs in the cluster metadata.", nil, nil)
	aclModeDesc           = prometheus.NewDesc("oncemq_acl_mode", "1 for the cluster's ACL mode: off, audit or enforce.", []string{"mode"}, nil)
	sessionsDesc          = prometheus.NewDesc("oncemq_fetch_sessions", "Open fetch sessions.", nil, nil)
	sessionPartitionsDesc = prometheus.NewDesc("oncemq_fetch_session_partitions", "Partitions in all fetch sessions.", nil, nil)
	shareSessionsDesc     = prometheus.NewDesc("oncemq_share_sessions", "Open share sessions.", nil, nil)
	evictedDesc           = prometheus.NewDesc("oncemq_fetch_session_evictions_total", "Fetch sessions evicted because the session cache was full.", nil, nil)
)

func (s *Server) collectors() []prometheus.Collector {
	return append(s.Metrics.Collectors(), s.loginMetrics.results, s.loginMetrics.refusals, &s.throttling)
}

// Describe implements prometheus.Collector.
func (s *Server) Describe(to chan<- *prometheus.Desc) {
	for _, c := range s.collectors() {
		c.Describe(to)
	}
	for _, d := range []*prometheus.Desc{connectionsDesc, pendingDesc, waitingDesc, memoryDesc, memoryMaxDesc, aclsDesc, aclModeDesc, sessionsDesc, sessionPartitionsDesc, evictedDesc, shareSessionsDesc} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (s *Server) Collect(to chan<- prometheus.Metric) {
	for _, c := range s.collectors() {
		c.Collect(to)
	}
	gauge := func(d *prometheus.Desc, value int64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	var open, pending, waiting int64
	if g := s.serving.Load(); g != nil {
		open = int64(g.each(func(c *connection) { waiting += c.activity.inFlight.Load() }))
		pending = int64(g.pendingLogins())
	}
	gauge(connectionsDesc, open)
	gauge(pendingDesc, pending)
	gauge(waitingDesc, waiting)
	view := s.Node.Topics()
	gauge(aclsDesc, int64(view.ACLs().Len()))
	gauge(aclModeDesc, 1, string(view.ACLMode()))
	sessions, size, evicted := s.Fetch.SessionStats()
	gauge(sessionsDesc, int64(sessions))
	gauge(sessionPartitionsDesc, int64(size.Partitions))
	to <- prometheus.MustNewConstMetric(evictedDesc, prometheus.CounterValue, float64(evicted))
	gauge(shareSessionsDesc, int64(s.shares.Sessions()))
	for _, b := range namedBudgets(&s.Budgets) {
		mem, limit := b.budget.Reserved(), b.budget.Limit()
		gauge(memoryDesc, mem, b.name)
		gauge(memoryMaxDesc, limit, b.name)
	}
}

// namedBudget is a budget with its metric label value.
type namedBudget struct {
	name   string
	budget interface {
		Reserved() int64
		Limit() int64
	}
}

func namedBudgets(b *request.Budgets) []namedBudget {
	return []namedBudget{
		{"produce", &b.Produce}, {"produce_large_begun", &b.ProduceLargeStart}, {"produce_large", &b.ProduceLarge}, {"produce_partitions", &b.ProducePartitions},
		{"produce_recompressed", &b.Recompressed}, {"produce_accepted", &b.Partitions},
		{"request", &b.Requests}, {"group_assignments", &b.RequestsLarge}, {"request_decoded", &b.Decoded}, {"request_decoded_large", &b.DecodedLarge},
		{"share_reads", &b.ShareReads}, {"answer", &b.Responses}, {"answer_large", &b.ResponsesLarge},
	}
}
