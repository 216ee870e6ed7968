package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/test/internal/stats"
)

const (
	baselineStep = "baseline"
	// samplesMin is the least number of records of which a p99 is judged.
	samplesMin = 200
)

// period is the time from start up to end.
type period struct{ start, end time.Time }

type sample struct {
	sent time.Time
	took time.Duration
}

// latencies holds the produce latency of each record, and the periods by which they are reported.
// It is safe for concurrent use.
type latencies struct {
	mu       sync.Mutex
	inFlight [partitions][]time.Time
	samples  []sample
	names    []string // of steps
	steps    []period
	moves    []period
}

func (l *latencies) sent(partition int32, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight[partition] = append(l.inFlight[partition], now)
}

// acknowledged completes the oldest record in flight of a partition.
func (l *latencies) acknowledged(partition int32, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	sent := l.inFlight[partition][0]
	l.inFlight[partition] = l.inFlight[partition][1:]
	l.samples = append(l.samples, sample{sent, now.Sub(sent)})
}

func (l *latencies) addStep(name string, p period) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.names, l.steps = append(l.names, name), append(l.steps, p)
}

func (l *latencies) addMove(p period) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.moves = append(l.moves, p)
}

// during returns the sorted latencies of the records that were sent in any of the periods.
func (l *latencies) during(periods ...period) []time.Duration {
	var sorted []time.Duration
	for _, s := range l.samples {
		if slices.ContainsFunc(periods, func(p period) bool { return !s.sent.Before(p.start) && s.sent.Before(p.end) }) {
			sorted = append(sorted, s.took)
		}
	}
	slices.Sort(sorted)
	return sorted
}

// report prints the latencies. With enforce, it fails unless the p99 of the moves is at most twice
// the baseline's.
func (l *latencies) report(out io.Writer, enforce bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintf(out, "\n%-16s %8s %9s %9s %9s\n", "produce latency", "records", "p50", "p99", "worst")
	row := func(name string, sorted []time.Duration) {
		if len(sorted) > 0 {
			at := func(of float64) float64 { return stats.Percentile(sorted, of).Seconds() * 1000 }
			fmt.Fprintf(out, "%-16s %8d %6.1f ms %6.1f ms %6.0f ms\n", name, len(sorted), at(50), at(99), at(100))
		}
	}
	var baseline []time.Duration
	for i, name := range l.names {
		sorted := l.during(l.steps[i])
		if row(name, sorted); name == baselineStep {
			baseline = sorted
		}
	}
	moves := l.during(l.moves...)
	row("during moves", moves)
	if len(baseline) < samplesMin || len(moves) < samplesMin {
		if enforce {
			return fmt.Errorf("%d records in the baseline and %d during moves, want %d each: raise --rate", len(baseline), len(moves), samplesMin)
		}
		return nil
	}
	ratio := float64(stats.Percentile(moves, 99)) / float64(stats.Percentile(baseline, 99))
	fmt.Fprintf(out, "p99 during moves is %.2f times the baseline's\n", ratio)
	if enforce && ratio > 2 {
		return fmt.Errorf("produce p99 during moves is %.2f times the baseline's, want at most 2", ratio)
	}
	return nil
}

// watchMoves records the periods in which a node reports a moving partition, until ctx is done. It
// also runs during the baseline, so that both bear its cost.
func (c *lifecycle) watchMoves(ctx context.Context) {
	last, wasMoving := time.Now(), false
	for ; ctx.Err() == nil; c.Backoff(ctx) {
		moving := false
		for node := range restoredNode {
			if b := c.nodes.Node(node); b != nil && !b.Exited() {
				n, _ := c.metric(ctx, node, "oncemq_partitions_reassigning") // a starting node has none
				moving = moving || n > 0
			}
		}
		now := time.Now()
		if moving || wasMoving {
			c.latencies.addMove(period{last, now})
		}
		last, wasMoving = now, moving
	}
}
