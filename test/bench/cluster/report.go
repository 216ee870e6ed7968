package main

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

// bounds are what the ratios are held against; 0: not judged.
type limits struct {
	raw     float64 // at least: total throughput by that of the bare files
	without float64 // at least: throughput without a node by that of the whole cluster
	p99     float64 // at most: latency without a node by that of the whole cluster
}

// measured is what one measure found.
type measured struct {
	rate               float64 // bytes of values a second
	mean               float64 // bytes of a batch
	brokers, producers float64 // processors in use
	p50, p99, worst    time.Duration
	late               time.Duration // p99 of how late the records were sent: that is the machine's, not the cluster's
}

// perGiB is the processor time that the nodes took for a GiB of values, in seconds.
func (m measured) perGiB() float64 { return m.brokers / max(m.rate, 1) * (1 << 30) }

func (m measured) String() string {
	return fmt.Sprintf("%s in batches of %.1f KiB, %.1f s of the nodes' processor time a GiB; nodes %.2f and producers %.2f processors; "+
		"p50 %v, p99 %v, longest %v, sent late p99 %v",
		mib(m.rate), m.mean/1024, m.perGiB(), m.brokers, m.producers, rounded(m.p50), rounded(m.p99), rounded(m.worst), rounded(m.late))
}

func mib(rate float64) string { return fmt.Sprintf("%.1f MiB/s", rate/(1<<20)) }

func rounded(d time.Duration) time.Duration { return d.Round(10 * time.Microsecond) }

// percentile returns the value in ascending ones that so many of a hundred are not above; 0 when there is none.
func percentile(ascending []time.Duration, percent int) time.Duration {
	if len(ascending) == 0 {
		return 0
	}
	return ascending[max((len(ascending)*percent+99)/100, 1)-1]
}

// median is the middle value, or the mean of the two in the middle.
func median[T float64 | time.Duration](values []T) T {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// pair is what was measured one after the other, so that what else the machine did meanwhile was about the same.
type pair struct {
	independent, quorum float64 // the bare disk, bytes a second
	whole               measured
	state               state
	degraded            measured // in that state
}

// pairs are all that was measured.
type pairs []pair

// of returns the pairs of one state; "": all.
func (ps pairs) of(s state) pairs {
	return slices.DeleteFunc(slices.Clone(ps), func(p pair) bool { return s != "" && p.state != s })
}

// middle is the median of something of each pair.
func medianOf[T float64 | time.Duration](ps pairs, of func(pair) T) T {
	var values []T
	for _, p := range ps {
		values = append(values, of(p))
	}
	return median(values)
}

// ratio is 0 when there is nothing to compare with.
func ratio[T float64 | time.Duration](a, b T) float64 {
	if b == 0 {
		return 0
	}
	return float64(a) / float64(b)
}

// The ratios that are judged; each is the median of those of the pairs.
func (ps pairs) total() float64 {
	return medianOf(ps, func(p pair) float64 { return ratio(nodes*p.whole.rate, p.independent) })
}

func (ps pairs) rate() float64 {
	return medianOf(ps, func(p pair) float64 { return ratio(p.degraded.rate, p.whole.rate) })
}

func (ps pairs) p99() float64 {
	return medianOf(ps, func(p pair) float64 { return ratio(p.degraded.p99, p.whole.p99) })
}

// table is the report.
func (ps pairs) table(cfg config) string {
	var out strings.Builder
	whole := func(p pair) measured { return p.whole }
	mean := medianOf(ps, func(p pair) float64 { return p.whole.mean })
	fmt.Fprintf(&out, "\nmedians; %d partitions, %d producers on the same %d processors as the three nodes, batches of %.1f KiB in the mean\n",
		cfg.partitions, cfg.producers, runtime.NumCPU(), mean/1024)
	fmt.Fprintf(&out, "  three bare files, an fdatasync for each block of %d bytes: alone %s in sum, together %s each\n", cfg.batch,
		mib(medianOf(ps, func(p pair) float64 { return p.independent })), mib(medianOf(ps, func(p pair) float64 { return p.quorum })))
	rate := medianOf(ps, func(p pair) float64 { return p.whole.rate })
	fmt.Fprintf(&out, "  the cluster: %s produced, %s total: x%.2f of the files alone; produced x%.2f of the files together\n",
		mib(rate), mib(nodes*rate), ps.total(), medianOf(ps, func(p pair) float64 { return ratio(p.whole.rate, p.quorum) }))
	fmt.Fprintf(&out, "  %s%s\n", column(healthy, ps, whole), fmt.Sprintf("; at %d records/s %s", cfg.rate, latency(ps, whole)))
	for _, s := range []state{dead, frozen} {
		degraded := func(p pair) measured { return p.degraded }
		fmt.Fprintf(&out, "  %s: x%.2f; %s: x%.2f\n", column(s, ps.of(s), degraded), ps.of(s).rate(), latency(ps.of(s), degraded), ps.of(s).p99())
	}
	return out.String()
}

func column(s state, ps pairs, of func(pair) measured) string {
	return fmt.Sprintf("%-10s  %s, %.1f s a GiB by the nodes, %.2f processors by the producers", s,
		mib(medianOf(ps, func(p pair) float64 { return of(p).rate })), medianOf(ps, func(p pair) float64 { return of(p).perGiB() }),
		medianOf(ps, func(p pair) float64 { return of(p).producers }))
}

func latency(ps pairs, of func(pair) measured) string {
	of50, of99 := func(p pair) time.Duration { return of(p).p50 }, func(p pair) time.Duration { return of(p).p99 }
	longest, late := func(p pair) time.Duration { return of(p).worst }, func(p pair) time.Duration { return of(p).late }
	return fmt.Sprintf("p50 %v, p99 %v, longest %v, sent late p99 %v",
		rounded(medianOf(ps, of50)), rounded(medianOf(ps, of99)), rounded(medianOf(ps, longest)), rounded(medianOf(ps, late)))
}

// judge holds the ratios against the bounds.
func (ps pairs) checkLimits(b limits) error {
	var missed []error
	if got := ps.total(); b.raw > 0 && got < b.raw {
		missed = append(missed, fmt.Errorf("the total throughput is %.2f of that of the bare files, at least %.2f are wanted", got, b.raw))
	}
	for _, s := range []state{dead, frozen} {
		if got := ps.of(s).rate(); b.without > 0 && got < b.without {
			missed = append(missed, fmt.Errorf("%s: the throughput is %.2f of that of the whole cluster, at least %.2f are wanted", s, got, b.without))
		}
		if got := ps.of(s).p99(); b.p99 > 0 && (got > b.p99 || got == 0) {
			missed = append(missed, fmt.Errorf("%s: p99 is %.2f of that of the whole cluster, at most %.2f are wanted", s, got, b.p99))
		}
	}
	return errors.Join(missed...)
}
