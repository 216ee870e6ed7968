package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/test/internal/stats"
)

// role says how a partition relates to the faulty node.
type role string

const (
	ofLeader role = "led by the node"
	ofOthers role = "other partitions"
	ofAll    role = "all partitions, from the restart"
)

// row is one line of the table.
type row struct {
	kind kind
	role role
}

// outages holds outage durations by fault and role.
type outages struct {
	of map[row][]time.Duration
}

func newOutages() *outages { return &outages{of: make(map[row][]time.Duration)} }

func (o *outages) add(k kind, r role, outage time.Duration) {
	o.of[row{k, r}] = append(o.of[row{k, r}], outage)
}

// majority reports whether a majority of the nodes stays up during the fault.
func (k kind) majority() bool { return k != killAll && k != killMost }

// slowFailoverLimit is the outage limit of the faults that leave heartbeats working and take longer
// to tell from a busy cluster.
const slowFailoverLimit = 10 * time.Second

// slowFailover reports whether slowFailoverLimit applies to the fault instead of --p99 and --worst.
func (k kind) slowFailover() bool { return k == largePackets || k == slowDisks }

// String formats the outages as a table.
func (o *outages) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-13s %-36s %6s %9s %9s %9s\n", "fault", "outage of", "count", "p50", "p99", "worst")
	for _, k := range kinds {
		for _, r := range []role{ofLeader, ofOthers, ofAll} {
			if all := o.of[row{k, r}]; len(all) > 0 {
				o.line(&b, string(k), string(r), all)
			}
		}
	}
	if all := o.failovers(); len(all) > 0 {
		o.line(&b, "under --p99", "led by the node", all)
	}
	return b.String()
}

func (o *outages) line(b *strings.Builder, fault, role string, all []time.Duration) {
	sorted := slices.Sorted(slices.Values(all))
	fmt.Fprintf(b, "%-13s %-36s %6d %9v %9v %9v\n", fault, role, len(sorted), rounded(stats.Percentile(sorted, 50)),
		rounded(stats.Percentile(sorted, 99)), rounded(sorted[len(sorted)-1]))
}

// failovers returns the outages to which --p99 applies: those of the faulty node's partitions while
// a majority was up.
func (o *outages) failovers() []time.Duration {
	var all []time.Duration
	for r, outage := range o.of {
		if r.role == ofLeader && r.kind.majority() && !r.kind.slowFailover() {
			all = append(all, outage...)
		}
	}
	return all
}

// minPercentileSamples is the minimum sample size for p99. With fewer samples p99 is the maximum.
const minPercentileSamples = 100

// checkLimits checks the outages against the limits; 0 disables a limit. p99 applies to leader
// faults, given minPercentileSamples of them. worst applies to all partitions while a majority is
// up, and is raised to slowFailoverLimit for some faults.
func (o *outages) checkLimits(p99, worst time.Duration) error {
	var errs []error
	if led := o.failovers(); p99 > 0 && len(led) >= minPercentileSamples && stats.Percentile(led, 99) > p99 {
		errs = append(errs, fmt.Errorf("p99 outage is %v, limit %v", rounded(stats.Percentile(led, 99)), p99))
	}
	for _, k := range kinds {
		limit := worst
		if k.slowFailover() {
			limit = max(worst, slowFailoverLimit)
		}
		all := slices.Concat(o.of[row{k, ofLeader}], o.of[row{k, ofOthers}])
		if worst > 0 && len(all) > 0 && slices.Max(all) > limit {
			errs = append(errs, fmt.Errorf("%s: longest outage is %v, limit %v", k, rounded(slices.Max(all)), limit))
		}
	}
	return errors.Join(errs...)
}

// measure records each partition's outage for a fault that lasted from start to over, and describes
// the longest one. leaders are the leaders before the fault. It counts gaps up to now, because late
// effects also belong to the fault.
func (c *chaosTest) measure(f fault, leaders []int, start, over time.Time) string {
	now := time.Now()
	longest, which := time.Duration(0), "none"
	for i, p := range c.probes {
		r, floor := ofOthers, time.Time{}
		switch {
		case !f.kind.majority():
			r, floor = ofAll, over
		case i == f.partition, f.node != noNode && leaders[i] == f.node:
			r = ofLeader
		}
		outage, since := p.outage(floor, start, now)
		c.outages.add(f.kind, r, outage)
		if outage > longest {
			longest, which = outage, fmt.Sprintf("%v (%s) for %v, starting at %v", p.at, r, rounded(outage), rounded(since.Sub(start)))
		}
	}
	return which
}

func rounded(d time.Duration) time.Duration {
	if d < 100*time.Millisecond {
		return d.Round(100 * time.Microsecond)
	}
	return d.Round(time.Millisecond)
}

// phases measures throughput separately for a healthy cluster and while one node is down, frozen or
// partitioned.
type phases struct {
	last              time.Time
	written           int64
	inFault           bool
	healthy, degraded throughput
}

// throughput is a number of records stored over a duration.
type throughput struct {
	records int64
	took    time.Duration
}

func (t throughput) String() string {
	if t.took == 0 {
		return "none"
	}
	return fmt.Sprintf("%.0f/s", float64(t.records)/t.took.Seconds())
}

func (p *phases) begin(written int64) { p.last, p.written = time.Now(), written }

// fault ends a healthy phase.
func (p *phases) fault(f fault, written int64) {
	p.enter(&p.healthy, written)
	p.inFault = f.kind == kill || f.kind == pause || f.kind == isolate
}

// over ends a fault phase.
func (p *phases) over(written int64) {
	if p.inFault {
		p.enter(&p.degraded, written)
	}
	p.inFault = false
	p.begin(written)
}

func (p *phases) enter(t *throughput, written int64) {
	t.records += written - p.written
	t.took += time.Since(p.last)
	p.begin(written)
}
