//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
)

// row is one benchmark and its targets.
type row struct {
	name, title string
	section     section
	// measure adds its runs to the values, also those before an error.
	measure func(*session, context.Context, values) error
	// report, if not nil, prints the values in place of their medians.
	report  func(values, io.Writer)
	targets []target
	points  []int // of a row of the section scaling
	// published lists the measures that the page shows for a row of the sections paths, delays,
	// scopes, shares and queues.
	published []string
}

// shows reports whether a measure says something about the broker under the row's produce load. At
// a fixed rate, the throughput is that rate. Flat out, the latency only shows how much the client
// keeps in flight.
func (r row) shows(measure string) bool {
	if strings.HasPrefix(strings.TrimPrefix(r.title, threeNodesTitle), "flat out") {
		return measure != p50 && measure != p99 && measure != p999
	}
	return measure != throughput
}

// section selects the tables that show a row.
type section int

const (
	oneNode section = iota + 1 // the rows of a suite may have none
	threeNodes
	delays
	scopes
	mirrors
	shares
	queues
	outboxes
	maintenance
	resources
	paths
	scaling
)

// rows returns the rows of the pages in the order in which they run. Those against Kafka are
// adjacent, because they share its warm-up.
func rows() []row {
	return slices.Concat(publishedLoads.rows(), ownRows(), publishedScopes.rows(), mirrorRows(), shareRows(), queueRows(),
		publishedOutbox.rows(), maintenanceRows(maintenancePrefix))
}

// ownRows returns the rows of the pages that need no Kafka.
func ownRows() []row {
	const undelayeds = "× the rate without delay"
	return []row{
		{name: "link-latency", title: "10 ms round trip", section: delays,
			measure: (*session).linkLatency, targets: []target{
				inRoundTrips("produce", leaderRead, p50, 1.25),
				inRoundTrips(leaderRead, leaderRead, readP50, 1.25),
				inRoundTrips(followerRead, followerRead, readP50, 1.75),
				inRoundTrips(offsetCommit, offsetCommit, p50, 1.25)}},
		syncRow("sync-one", "5 ms per sync, one node", 1, 1.35, append(syncLoads(1), severalProducers...)),
		syncRow("sync-three", "5 ms per sync, three nodes", replicas, 1.45, syncLoads(1)),
		syncRow("sync-three-slow", "20 ms per sync, three nodes", replicas, 1.45, syncLoads(4)),
		{name: "link-rebuild", title: "30 ms round trip, rebuild of a replica", section: delays, published: []string{throughput},
			measure: (*session).linkRebuild, targets: []target{
				atLeast("throughput", ratio(throughput, undelayed), 0.7, undelayeds)}},
		{name: "link-produce", title: "30 ms round trip, flat out to one partition", section: delays, published: []string{throughput},
			measure: (*session).linkProduce, targets: []target{
				atLeast("throughput", ratio(throughput, undelayed), 0.7, undelayeds)}},
		{name: "cluster-batches", title: "no delay, three nodes", section: delays, published: []string{throughput, cpuPerGiB},
			measure: (*session).clusterBatches, targets: []target{
				atLeast(manySmall, quotient(medianOf(manySmall, throughput), medianOf(fewLarge, throughput)), 0.8, "× the rate of 512 KiB batches")}},
		{name: "idempotence", title: "cost of idempotence", section: paths, published: []string{cpuPerRecord},
			measure: (*session).idempotence, targets: []target{
				atMost("CPU", func(v values) float64 { return 100 * (ratio(cpuPerRecord, notIdem)(v) - 1) }, 2, "% more")}},
		{name: "fetch", title: "fetch of recent batches", section: paths, published: []string{throughput, cpuPerGiB},
			measure: (*session).fetch, targets: []target{
				atMost("CPU per GiB", ratio(cpuPerGiB, bareSendfile), 1.3, "× bare sendfile")}},
		{name: "start", title: "empty node", section: resources,
			measure: (*session).emptyStart, targets: []target{
				atMost("start", own(readyTime), 30, "ms"),
				atMost("idle memory", own(resident), 25, "MiB")}},
		{name: "restart", title: "restart after `kill -9`, with a full write-ahead log", section: resources,
			measure: (*session).restart, targets: []target{
				atMost("restart", own(readyTime), 2000, "ms")}},
		{name: "overload", title: "overload from 256 connections", section: resources,
			measure: (*session).overload, targets: []target{
				atMost("peak memory", own(resident), overloadMiB, "MiB")}},
		partitionsAxis.row("partitions", "1 to 10,000 partitions"),
		producersAxis.row("producers", "1 to 1,000,000 producers"),
		connectionsAxis.row("connections", "1 to 5,000 connections"),
	}
}

// figure computes a number from a row's values. It returns NaN if they lack a measure.
type figure func(values) float64

// medianOf is a subject's median.
func medianOf(subject, measure string) figure {
	return func(v values) float64 { return v.median(subject, measure) }
}

// own is OnceMQ's median.
func own(measure string) figure { return medianOf(oncemq, measure) }

// pairedRatio is the median ratio of two subjects' runs in the same round, which had about the same
// background load. A ratio of 0 means that the subject measured nothing, so it meets no target.
func pairedRatio(measure, subject, other string) figure {
	return func(v values) float64 {
		if x := median(roundRatios(v, measure, subject, other)); x > 0 {
			return x
		}
		return math.NaN()
	}
}

func roundRatios(v values, measure, subject, other string) (ratios []float64) {
	for round := range min(len(v[subject][measure]), len(v[other][measure])) {
		ratios = append(ratios, v[subject][measure][round]/v[other][measure][round])
	}
	return ratios
}

// ratio is OnceMQ's median divided by that of another subject.
func ratio(measure, other string) figure {
	return func(v values) float64 { return v.median(oncemq, measure) / v.median(other, measure) }
}

// quotient divides one figure by another.
func quotient(a, b figure) figure {
	return func(v values) float64 { return a(v) / b(v) }
}

// target is a bound on a figure.
type target struct {
	name      string
	figure    figure
	limit     float64
	unit      string
	isMinimum bool
}

func atMost(name string, f figure, limit float64, unit string) target {
	return target{name: name, figure: f, limit: limit, unit: unit}
}

func atLeast(name string, f figure, limit float64, unit string) target {
	return target{name: name, figure: f, limit: limit, unit: unit, isMinimum: true}
}

// bound describes the target, as in "≤ 5 ms".
func (t target) bound() string {
	sign := "≤"
	if t.isMinimum {
		sign = "≥"
	}
	return fmt.Sprintf("%s %.4g %s", sign, t.limit, t.unit)
}

// The verdicts on a target.
const (
	holds       = "holds"
	missed      = "MISSED"
	notMeasured = "not measured"
	runFailed   = "RUN FAILED"
)

// judge returns the measured figure with its unit, and the verdict.
func (t target) judge(r result) (measured, verdict string) {
	x := t.figure(r.Values)
	measured = number(x)
	if !math.IsNaN(x) {
		measured += " " + t.unit
	}
	switch {
	case r.Failed:
		return measured, runFailed
	case math.IsNaN(x):
		return measured, notMeasured
	case t.isMinimum && x >= t.limit, !t.isMinimum && x <= t.limit:
		return measured, holds
	}
	return measured, missed
}

// noFigure stands for what was not measured.
const noFigure = "–"

// number formats x with at least three significant digits and thousands separators, or NaN as a
// dash.
func number(x float64) string {
	switch {
	case math.IsNaN(x) || math.IsInf(x, 0):
		return noFigure
	case math.Abs(x) < 99.95:
		return fmt.Sprintf("%#.3g", x)
	}
	return withSeparators(int(math.Round(x)))
}

func withSeparators(n int) string {
	if n > -1000 && n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", withSeparators(n/1000), max(n%1000, -n%1000))
}
