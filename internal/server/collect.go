package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/base/scrape"
	"github.com/oncemq/oncemq/internal/server/request"
)

var (
	memoryReserved = scrape.Gauges("oncemq_request_memory_bytes", "Memory reserved for requests and responses beyond each connection's own allowance, by budget.", "budget")
	memoryLimit    = scrape.Gauges("oncemq_request_memory_max_bytes", "Limit of oncemq_request_memory_bytes; connections wait at the limit.", "budget")
	aclMode        = scrape.Gauges("oncemq_acl_mode", "1 for the cluster's ACL mode: off, audit or enforce.", "mode")
)

// Describe implements prometheus.Collector. Like a scrape.Func, it describes nothing in advance.
func (*Server) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s *Server) Collect(to chan<- prometheus.Metric) {
	for _, c := range append(s.Metrics.Collectors(), s.loginMetrics.results, s.loginMetrics.refusals) {
		c.Collect(to)
	}
	sink := scrape.Sink(to)
	s.throttling.collect(sink)

	var open, pending, waiting int64
	if g := s.serving.Load(); g != nil {
		open = int64(g.each(func(c *connection) { waiting += c.activity.inFlight.Load() }))
		pending = int64(g.pendingLogins())
	}
	sink.Gauge("oncemq_connections", float64(open), "Open Kafka client connections.")
	sink.Gauge("oncemq_connections_pending", float64(pending), "Open connections that have not completed their TLS handshake or SASL login.")
	sink.Gauge("oncemq_produce_requests_waiting", float64(waiting), "Produce requests that have been read and await a response.")

	view := s.Node.Topics()
	sink.Gauge("oncemq_acls", float64(view.ACLs().Len()), "ACLs in the cluster metadata.")
	sink.Put(aclMode, 1, string(view.ACLMode()))

	sessions, size, evicted := s.Fetch.SessionStats()
	sink.Gauge("oncemq_fetch_sessions", float64(sessions), "Open fetch sessions.")
	sink.Gauge("oncemq_fetch_session_partitions", float64(size.Partitions), "Partitions in all fetch sessions.")
	sink.Counter("oncemq_fetch_session_evictions_total", float64(evicted), "Fetch sessions evicted because the session cache was full.")
	sink.Gauge("oncemq_share_sessions", float64(s.shares.Sessions()), "Open share sessions.")

	for _, b := range namedBudgets(&s.Budgets) {
		sink.Put(memoryReserved, float64(b.budget.Reserved()), b.name)
		sink.Put(memoryLimit, float64(b.budget.Limit()), b.name)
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
