package main

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

// limits holds the limits on the ratios. 0 disables a limit.
type limits struct {
	raw     float64 // minimum total throughput relative to the raw disk
	without float64 // minimum degraded throughput relative to healthy
	p99     float64 // maximum degraded latency relative to healthy
}

// measured is the result of one measurement.
type measured struct {
	rate               float64 // value bytes per second
	mean               float64 // batch size in bytes
	brokers, producers float64 // CPUs in use
	p50, p99, worst    time.Duration
	// p99 of the delay behind schedule, which reflects the machine and not the cluster
	late time.Duration
}

// perGiB returns the nodes' CPU time per GiB of values, in seconds.
func (m measured) perGiB() float64 { return m.brokers / max(m.rate, 1) * (1 << 30) }

func (m measured) String() string {
	return fmt.Sprintf("%s in batches of %.1f KiB, %.1f s of node CPU time per GiB; CPUs: nodes %.2f, producers %.2f; "+
		"p50 %v, p99 %v, max %v, sent late p99 %v",
		mib(m.rate), m.mean/1024, m.perGiB(), m.brokers, m.producers, rounded(m.p50), rounded(m.p99), rounded(m.worst), rounded(m.late))
}

func mib(rate float64) string { return fmt.Sprintf("%.1f MiB/s", rate/(1<<20)) }

func rounded(d time.Duration) time.Duration { return d.Round(10 * time.Microsecond) }

// median returns the middle value, or the mean of the two middle values.
func median[T float64 | time.Duration](values []T) T {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// pair holds measurements taken back to back, under about the same background load.
type pair struct {
	independent, quorum float64 // raw disk, bytes per second
	healthy             measured
	state               state
	degraded            measured // in state
}

// pairs holds all measurements.
type pairs []pair

// of returns the pairs of one state, or all for "".
func (ps pairs) of(s state) pairs {
	return slices.DeleteFunc(slices.Clone(ps), func(p pair) bool { return s != "" && p.state != s })
}

// medianOf returns the median of a value over the pairs.
func medianOf[T float64 | time.Duration](ps pairs, of func(pair) T) T {
	var values []T
	for _, p := range ps {
		values = append(values, of(p))
	}
	return median(values)
}

// ratio returns a/b, or 0 if b is 0.
func ratio[T float64 | time.Duration](a, b T) float64 {
	if b == 0 {
		return 0
	}
	return float64(a) / float64(b)
}

// total, rate and p99 return the ratios that have limits, each as the median over the pairs.
func (ps pairs) total() float64 {
	return medianOf(ps, func(p pair) float64 { return ratio(nodes*p.healthy.rate, p.independent) })
}

func (ps pairs) rate() float64 {
	return medianOf(ps, func(p pair) float64 { return ratio(p.degraded.rate, p.healthy.rate) })
}

func (ps pairs) p99() float64 {
	return medianOf(ps, func(p pair) float64 { return ratio(p.degraded.p99, p.healthy.p99) })
}

// table formats the report.
func (ps pairs) table(cfg config) string {
	var out strings.Builder
	whole := func(p pair) measured { return p.healthy }
	mean := medianOf(ps, func(p pair) float64 { return p.healthy.mean })
	fmt.Fprintf(&out, "\nmedians; %d partitions, %d producers sharing %d CPUs with the three nodes, mean batch size %.1f KiB\n",
		cfg.partitions, cfg.producers, runtime.NumCPU(), mean/1024)
	fmt.Fprintf(&out, "  three raw files, one fdatasync per block of %d bytes: independent %s in total, quorum %s each\n", cfg.batch,
		mib(medianOf(ps, func(p pair) float64 { return p.independent })), mib(medianOf(ps, func(p pair) float64 { return p.quorum })))
	rate := medianOf(ps, func(p pair) float64 { return p.healthy.rate })
	fmt.Fprintf(&out, "  cluster: %s produced, %s total: x%.2f of independent; produced x%.2f of quorum\n",
		mib(rate), mib(nodes*rate), ps.total(), medianOf(ps, func(p pair) float64 { return ratio(p.healthy.rate, p.quorum) }))
	fmt.Fprintf(&out, "  %s%s\n", column(healthy, ps, whole), fmt.Sprintf("; at %d records/s %s", cfg.rate, latency(ps, whole)))
	for _, s := range []state{dead, frozen} {
		degraded := func(p pair) measured { return p.degraded }
		fmt.Fprintf(&out, "  %s: x%.2f; %s: x%.2f\n", column(s, ps.of(s), degraded), ps.of(s).rate(), latency(ps.of(s), degraded), ps.of(s).p99())
	}
	return out.String()
}

func column(s state, ps pairs, of func(pair) measured) string {
	return fmt.Sprintf("%-10s %s, node CPU time %.1f s per GiB, producer CPUs %.2f", s,
		mib(medianOf(ps, func(p pair) float64 { return of(p).rate })), medianOf(ps, func(p pair) float64 { return of(p).perGiB() }),
		medianOf(ps, func(p pair) float64 { return of(p).producers }))
}

func latency(ps pairs, of func(pair) measured) string {
	of50, of99 := func(p pair) time.Duration { return of(p).p50 }, func(p pair) time.Duration { return of(p).p99 }
	longest, late := func(p pair) time.Duration { return of(p).worst }, func(p pair) time.Duration { return of(p).late }
	return fmt.Sprintf("p50 %v, p99 %v, max %v, sent late p99 %v",
		rounded(medianOf(ps, of50)), rounded(medianOf(ps, of99)), rounded(medianOf(ps, longest)), rounded(medianOf(ps, late)))
}

// checkLimits checks the ratios against the limits.
func (ps pairs) checkLimits(b limits) error {
	var failures []error
	if got := ps.total(); b.raw > 0 && got < b.raw {
		failures = append(failures, fmt.Errorf("total throughput is %.2f of the raw disk's, want at least %.2f", got, b.raw))
	}
	for _, s := range []state{dead, frozen} {
		if got := ps.of(s).rate(); b.without > 0 && got < b.without {
			failures = append(failures, fmt.Errorf("%s: throughput is %.2f of the healthy cluster's, want at least %.2f", s, got, b.without))
		}
		if got := ps.of(s).p99(); b.p99 > 0 && (got > b.p99 || got == 0) {
			failures = append(failures, fmt.Errorf("%s: p99 is %.2f of the healthy cluster's, want at most %.2f", s, got, b.p99))
		}
	}
	return errors.Join(failures...)
}
