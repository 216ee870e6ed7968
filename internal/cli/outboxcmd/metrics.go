package outboxcmd

import (
	"context"
	"slices"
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

// families are the metrics with labels. There is no oncemq_build_info, by which the alerts and the
// dashboard recognize a broker.
type families struct {
	pendingRows, oldestPendingAge, failedRows, topicFault, topicNeedsOperator, rowsTotal, resentRowsTotal scrape.Family
}

// newFamilies gives each family the labels that identify a topic.
func newFamilies(topic ...string) families {
	outcome := append(slices.Clone(topic), "outcome")
	return families{
		pendingRows: scrape.Gauges("oncemq_outbox_pending_rows",
			"Rows that have no outcome yet.", topic...),
		oldestPendingAge: scrape.Gauges("oncemq_outbox_oldest_pending_age_seconds",
			"Time since the first pending row was inserted, or 0 without one.", topic...),
		failedRows: scrape.Gauges("oncemq_outbox_failed_rows",
			"Rows that need an operator, by their outcome: `conflict`, `rejected` or `unknown`. `oncemq outbox status` lists them.", outcome...),
		topicFault: scrape.Gauges("oncemq_outbox_topic_fault",
			"1 while a relay reports a fault for the topic, or none serves it, else 0. `oncemq outbox status` says which.", topic...),
		topicNeedsOperator: scrape.Gauges("oncemq_outbox_topic_needs_operator",
			"1 while the topic waits for `oncemq outbox resend`, or if a resend has needed deleted rows, else 0.", topic...),
		rowsTotal: scrape.Counters("oncemq_outbox_rows_total",
			"Rows to which this relay has given an outcome: `sent`, `conflict`, `rejected` or `unknown`.", outcome...),
		resentRowsTotal: scrape.Counters("oncemq_outbox_resent_rows_total",
			"Rows that this relay has made pending again after a promotion.", topic...),
	}
}

var tableFault = scrape.Gauges("oncemq_outbox_table_fault",
	"1 if the table cannot be used or lacks an index, or if it is another outbox table whose rows no relay sends, else 0. "+
		"The relay's log says which. A relay of several tables adds this label to its other metrics.", "table")

func collector(ctx context.Context, db database, supervisor *outbox.Supervisor) scrape.Func {
	f := newFamilies("topic")
	labels := func(_ store.Table, topic string) []string { return []string{nameLabel(topic)} }
	if len(db.tables) != 1 {
		f = newFamilies("table", "topic")
		labels = func(table store.Table, topic string) []string {
			return []string{nameLabel(table.String()), nameLabel(topic)}
		}
	}

	return func(s scrape.Sink) {
		ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
		defer cancel()

		faults := make(map[string]bool)
		for _, table := range supervisor.Unserved() {
			faults[table.String()] = true
		}

		// Among all tables, one that cannot be read is only a fault of its own.
		_, err := db.Now(ctx)
		up := err == nil
		for _, relay := range supervisor.Relays() {
			table := relay.Store().Table()
			topics, err := relay.Store().Status(ctx, outbox.TopicsMax)
			if err != nil {
				topics = nil
				up = up && db.tables == nil
			}

			faults[table.String()] = err != nil || relay.Impaired()
			f.collect(s, topics, relay.Counts(), func(topic string) []string { return labels(table, topic) })
		}

		for table, fault := range faults {
			s.Put(tableFault, scrape.OneIf(fault), nameLabel(table))
		}
		s.Gauge("oncemq_outbox_database_up", scrape.OneIf(up),
			"1 if the database has responded to this scrape, else 0. The other gauges come from the database, so all relays report the same.")
	}
}

// collect reports one table. It adds to counts, which the caller must own.
func (f families) collect(s scrape.Sink, topics []store.TopicStatus, counts map[outbox.Counter]int64, labels func(topic string) []string) {
	for _, t := range topics {
		topic := labels(t.Topic)
		s.Put(f.pendingRows, float64(t.Pending), topic...)
		s.Put(f.oldestPendingAge, float64(t.OldestPendingMillis)/1000, topic...)
		s.Put(f.failedRows, float64(t.Conflict), append(topic, string(store.Conflict))...)
		s.Put(f.failedRows, float64(t.Rejected), append(topic, string(store.Rejected))...)
		s.Put(f.failedRows, float64(t.Unknown), append(topic, string(store.Unknown))...)
		s.Put(f.topicFault, scrape.OneIf(t.Fault != "" || t.ClusterID != "" && t.Relay == ""), topic...)
		s.Put(f.topicNeedsOperator, scrape.OneIf(t.NeedsResend || t.MissingSince != nil), topic...)

		// A counter must begin at 0, or increase() misses its first step.
		for _, outcome := range []store.Outcome{store.Pending, store.Sent, store.Conflict, store.Rejected, store.Unknown} {
			counts[outbox.Counter{Topic: t.Topic, Outcome: outcome}] += 0
		}
	}

	for c, rows := range counts {
		if c.Outcome == store.Pending {
			s.Put(f.resentRowsTotal, float64(rows), labels(c.Topic)...)
		} else {
			s.Put(f.rowsTotal, float64(rows), append(labels(c.Topic), string(c.Outcome))...)
		}
	}
}

// nameLabel returns the name of a topic or a table as printable text. An application can insert any name, and two
// topics with the same label would fail the whole scrape.
func nameLabel(topic string) string {
	if strings.HasPrefix(topic, `"`) {
		return strconv.Quote(topic)
	}
	return escape.Name(topic)
}
