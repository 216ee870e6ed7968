package outboxcmd

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/scrape"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// scrapeTimeout is below Prometheus' default timeout, so that a slow database is reported as down.
const scrapeTimeout = 8 * time.Second

// There is no oncemq_build_info, by which the alerts and the dashboard recognize a broker.
var (
	pendingRows = scrape.Gauges("oncemq_outbox_pending_rows",
		"Rows that have no outcome yet.", "topic")
	oldestPendingAge = scrape.Gauges("oncemq_outbox_oldest_pending_age_seconds",
		"Time since the first pending row was inserted, or 0 without one.", "topic")
	failedRows = scrape.Gauges("oncemq_outbox_failed_rows",
		"Rows that need an operator, by their outcome: `conflict`, `rejected` or `unknown`. `oncemq outbox status` lists them.", "topic", "outcome")
	topicFault = scrape.Gauges("oncemq_outbox_topic_fault",
		"1 while no relay can send to the topic, else 0. `oncemq outbox status` says why.", "topic")
	topicNeedsOperator = scrape.Gauges("oncemq_outbox_topic_needs_operator",
		"1 while the topic waits for `oncemq outbox resend`, or if a resend has needed deleted rows, else 0.", "topic")
	rowsTotal = scrape.Counters("oncemq_outbox_rows_total",
		"Rows to which this relay has given an outcome: `sent`, `conflict`, `rejected` or `unknown`.", "topic", "outcome")
	resentRowsTotal = scrape.Counters("oncemq_outbox_resent_rows_total",
		"Rows that this relay has made pending again after a promotion.", "topic")
)

func collector(ctx context.Context, db *store.Store, relay *outbox.Relay) scrape.Func {
	return func(s scrape.Sink) {
		ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
		defer cancel()

		topics, err := db.Status(ctx, outbox.TopicsMax)
		if err != nil {
			topics = nil
		}
		collect(s, err == nil, topics, relay.Counts())
	}
}

// collect adds to counts, which the caller must own.
func collect(s scrape.Sink, up bool, topics []store.TopicStatus, counts map[outbox.Counter]int64) {
	s.Gauge("oncemq_outbox_database_up", scrape.OneIf(up),
		"1 if the database has responded to this scrape, else 0. The other gauges come from the database, so all relays report the same.")
	for _, t := range topics {
		topic := topicLabel(t.Topic)
		s.Put(pendingRows, float64(t.Pending), topic)
		s.Put(oldestPendingAge, float64(t.OldestPendingMillis)/1000, topic)
		s.Put(failedRows, float64(t.Conflict), topic, string(store.Conflict))
		s.Put(failedRows, float64(t.Rejected), topic, string(store.Rejected))
		s.Put(failedRows, float64(t.Unknown), topic, string(store.Unknown))
		s.Put(topicFault, scrape.OneIf(t.Fault != ""), topic)
		s.Put(topicNeedsOperator, scrape.OneIf(t.NeedsResend || t.MissingSince != nil), topic)

		// A counter must begin at 0, or increase() misses its first step.
		for _, outcome := range []store.Outcome{store.Pending, store.Sent, store.Conflict, store.Rejected, store.Unknown} {
			counts[outbox.Counter{Topic: t.Topic, Outcome: outcome}] += 0
		}
	}

	for c, rows := range counts {
		if c.Outcome == store.Pending {
			s.Put(resentRowsTotal, float64(rows), topicLabel(c.Topic))
		} else {
			s.Put(rowsTotal, float64(rows), topicLabel(c.Topic), string(c.Outcome))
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
