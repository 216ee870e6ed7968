//go:build linux

package main

import (
	"context"
	"flag"

	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// The subjects of the section outboxes.
const (
	relay         = "oncemq outbox"
	withoutBroker = "without a broker"
	debezium      = "Debezium on Kafka"

	emptyTable   = "empty table"
	vacuumed     = "after a vacuum"
	notVacuumed  = "before a vacuum"
	smallBacklog = "a tenth of the backlog"
	largeBacklog = "large backlog"
)

// The measures that only the section outboxes has.
const (
	rowRate   = "rows/s"
	relayCPU  = "relay CPU, µs/row"
	brokerCPU = "broker CPU, µs/row"
	pollTime  = "poll, µs"
)

// The figures of the section outboxes.
var (
	rateToQueries  = pairedRatio(rowRate, relay, withoutBroker)
	rateToDebezium = pairedRatio(rowRate, relay, debezium)
	latencyToPoll  = quotient(medianOf(relay, p50), func(values) float64 { return millis(outbox.DefaultPollInterval) })
	pollGrowth     = quotient(medianOf(vacuumed, pollTime), medianOf(emptyTable, pollTime))
	memoryGrowth   = pairedRatio(resident, largeBacklog, smallBacklog)
)

// outboxSuite holds the sizes of the outbox's rows.
type outboxSuite struct {
	backlog int // rows, for the rates
	large   int // rows, for the poll and the memory
	nodes   int // of each broker, except for the latency
}

// publishedOutbox is what the pages show, and the default of the suite. The rates have one node,
// because the database and the relay or Connect already keep two CPUs busy.
var publishedOutbox = outboxSuite{backlog: 100_000, large: 1_000_000, nodes: 1}

// outboxRows returns the rows of the pages with flags that vary them.
func outboxRows(flags *flag.FlagSet) []row {
	b := publishedOutbox
	runner.Between(flags, &b.backlog, "backlog", b.backlog, 1000, 10_000_000, "rows from which the rates are measured")
	runner.Between(flags, &b.large, "large", b.large, 1000, 100_000_000, "rows with which the poll and the memory are measured")
	runner.Between(flags, &b.nodes, "nodes", b.nodes, 1, 5, "nodes of each broker, except for the latency")
	return b.rows()
}

func (b *outboxSuite) rows() []row {
	of := func(name, title string, measure func(*outboxBench, context.Context, values) error, t target) row {
		return row{name: name, title: "outbox, " + title, section: outboxes, targets: []target{t},
			measure: func(s *session, ctx context.Context, v values) error {
				return b.withPostgres(ctx, s, func(bench *outboxBench) error { return measure(bench, ctx, v) })
			}}
	}

	return []row{
		of("outbox-backlog", "a backlog", (*outboxBench).againstQueries,
			atLeast(rowRate, rateToQueries, 0.7, "× the same queries without a broker")),
		of("outbox-debezium", "a backlog", (*outboxBench).againstDebezium,
			atLeast(rowRate, rateToDebezium, 1, "× Debezium on Kafka")),
		of("outbox-latency", "100 rows/s, three nodes", (*outboxBench).latency,
			atMost("p50 from commit to acknowledgment", latencyToPoll, 1, "× the poll interval")),
		of("outbox-poll", "a long history", (*outboxBench).poll,
			atMost("time of a poll", pollGrowth, 3, "× an empty table")),
		of("outbox-memory", "a large backlog", (*outboxBench).memory,
			atMost("peak memory", memoryGrowth, 1.2, "× a tenth of the backlog")),
	}
}

// withCluster calls f with a new cluster of OnceMQ.
func (b *outboxBench) withCluster(ctx context.Context, count int, f func(endpoint) error) error {
	return b.withNodes(ctx, clusterOf(count), func(n *nodes) error { return f(n.endpoint()) })
}

// againstQueries measures what the broker adds to the work of the database.
func (b *outboxBench) againstQueries(ctx context.Context, v values) error {
	return b.withCluster(ctx, b.nodes, func(e endpoint) error {
		return b.alternate(ctx, v,
			contender{relay, func() (sample, error) { return b.drain(ctx, e, b.backlog) }},
			contender{withoutBroker, func() (sample, error) {
				return b.sampleOutbox(ctx, b.backlog, func(db *database) (sample, error) { return db.drainWithoutBroker(ctx, b.backlog) })
			}})
	})
}

// memory has one round, because a large backlog takes long and the peak varies little.
func (b *outboxBench) memory(ctx context.Context, v values) error {
	return b.withCluster(ctx, b.nodes, func(e endpoint) error {
		small, err := b.drain(ctx, e, b.large/10)
		if err != nil {
			return err
		}
		b.record(v, smallBacklog, small)

		large, err := b.drain(ctx, e, b.large)
		if err != nil {
			return err
		}
		b.record(v, largeBacklog, large)
		return nil
	})
}

// outboxTable has a line for each comparison, also before it is measured.
func outboxTable(saved results) string {
	latency, poll := saved["outbox-latency"], saved["outbox-poll"]
	interval := millis(outbox.DefaultPollInterval)
	backlog := withSeparators(publishedOutbox.backlog)
	large := withSeparators(publishedOutbox.large)
	tenth := withSeparators(publishedOutbox.large / 10)

	return table(pairHeader, [][]string{
		pairLine(saved["outbox-backlog"], "rows/s from a backlog of "+backlog, rowRate, relay, withoutBroker, "the same queries without a broker"),
		pairLine(saved["outbox-debezium"], "the same, in other runs", rowRate, relay, debezium, "Debezium's outbox router on Kafka"),
		{
			latency.label("from commit to acknowledgment at 100 rows/s, p50, ms"), cell(latency.Values, relay, p50),
			"the poll interval: " + number(interval), ratioCell(latency.Values.median(relay, p50), interval),
		},
		{"the same, p99, ms", cell(latency.Values, relay, p99), noFigure, noFigure},
		pairLine(poll, "a poll with "+large+" sent rows, µs", pollTime, vacuumed, emptyTable, "an empty table"),
		pairLine(poll, "the same before a vacuum", pollTime, notVacuumed, emptyTable, "an empty table"),
		pairLine(saved["outbox-memory"], "the relay's peak memory with a backlog of "+large+", MiB", resident, largeBacklog, smallBacklog, "a backlog of "+tenth),
	})
}
