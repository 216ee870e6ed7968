package outboxcmd

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// scrapeTimeout is below Prometheus' default timeout, so that a slow database is reported as down.
const scrapeTimeout = 8 * time.Second

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

// There is no oncemq_build_info, by which the alerts and the dashboard recognize a broker.
var (
	databaseUp = describe("oncemq_outbox_database_up",
		"1 if the database has responded to this scrape, else 0. The other gauges come from the database, so all relays report the same.")
	pendingRows = describe("oncemq_outbox_pending_rows",
		"Rows that have no outcome yet.", "topic")
	oldestPendingAge = describe("oncemq_outbox_oldest_pending_age_seconds",
		"Time since the first pending row was inserted, or 0 without one.", "topic")
	failedRows = describe("oncemq_outbox_failed_rows",
		"Rows that need an operator, by their outcome: `conflict`, `rejected` or `unknown`. `oncemq outbox status` lists them.", "topic", "outcome")
	topicFault = describe("oncemq_outbox_topic_fault",
		"1 while no relay can send to the topic, else 0. `oncemq outbox status` says why.", "topic")
	topicNeedsOperator = describe("oncemq_outbox_topic_needs_operator",
		"1 while the topic waits for `oncemq outbox resend`, or if a resend has needed deleted rows, else 0.", "topic")
	rowsTotal = describe("oncemq_outbox_rows_total",
		"Rows to which this relay has given an outcome: `sent`, `conflict`, `rejected` or `unknown`.", "topic", "outcome")
	resentRowsTotal = describe("oncemq_outbox_resent_rows_total",
		"Rows that this relay has made pending again after a promotion.", "topic")
)

// scraper is a collector that describes no metrics, because prometheus.CollectorFunc would query
// the database when it is registered.
type scraper func(chan<- prometheus.Metric)

// Describe implements prometheus.Collector.
func (scraper) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (s scraper) Collect(to chan<- prometheus.Metric) { s(to) }

func collector(ctx context.Context, db *store.Store, relay *outbox.Relay) scraper {
	return func(to chan<- prometheus.Metric) {
		ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
		defer cancel()

		topics, err := db.Status(ctx, outbox.TopicsMax)
		if err != nil {
			topics = nil
		}
		collect(to, err == nil, topics, relay.Counts())
	}
}

// collect adds to counts, which the caller must own.
func collect(to chan<- prometheus.Metric, up bool, topics []store.TopicStatus, counts map[outbox.Counter]int64) {
	gauge := func(metric *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(metric, prometheus.GaugeValue, value, labels...)
	}
	counter := func(metric *prometheus.Desc, value int64, labels ...string) {
		to <- prometheus.MustNewConstMetric(metric, prometheus.CounterValue, float64(value), labels...)
	}

	gauge(databaseUp, oneIf(up))
	for _, t := range topics {
		topic := topicLabel(t.Topic)
		gauge(pendingRows, float64(t.Pending), topic)
		gauge(oldestPendingAge, float64(t.OldestPendingMillis)/1000, topic)
		gauge(failedRows, float64(t.Conflict), topic, string(store.Conflict))
		gauge(failedRows, float64(t.Rejected), topic, string(store.Rejected))
		gauge(failedRows, float64(t.Unknown), topic, string(store.Unknown))
		gauge(topicFault, oneIf(t.Fault != ""), topic)
		gauge(topicNeedsOperator, oneIf(t.NeedsResend || t.MissingSince != nil), topic)

		// A counter must begin at 0, or increase() misses its first step.
		for _, outcome := range []store.Outcome{store.Pending, store.Sent, store.Conflict, store.Rejected, store.Unknown} {
			counts[outbox.Counter{Topic: t.Topic, Outcome: outcome}] += 0
		}
	}

	for c, rows := range counts {
		if c.Outcome == store.Pending {
			counter(resentRowsTotal, rows, topicLabel(c.Topic))
		} else {
			counter(rowsTotal, rows, topicLabel(c.Topic), string(c.Outcome))
		}
	}
}

// topicLabel returns a topic's name as printable text. An application can insert any name, and two
// topics with the same label would fail the whole scrape.
func topicLabel(topic string) string {
	if strings.HasPrefix(topic, `"`) {
		return strconv.Quote(topic)
	}
	return escape.Name(topic)
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
