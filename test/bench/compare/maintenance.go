//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// This file has the rows that measure the latency of payments while a cluster does other work.

const (
	// latestRelease is the subject that runs the baseline.
	latestRelease = "the release"

	maintenancePrefix  = "maintenance-"
	defaultPaymentRate = 500
	defaultTopicMiB    = 1024

	// minQuietRuns keeps one stall of a VM's disk from deciding the median of the quiet runs.
	minQuietRuns = 3
)

// The measures of the rows of maintenance, besides p50, p99, elapsedTime and throughput.
const (
	slowest, bareSyncP99           = "max, ms", "bare sync p99, ms"
	p99UntilCalm, dataSize         = "p99 until the disk is calm, ms", "data, MiB"
	timesQuiet, timesQuietNoStalls = "p99 ÷ quiet", "p99 without host stalls ÷ quiet"
	p99NoStalls, bareSyncNoStalls  = "p99 without host stalls, ms", "bare sync p99 without host stalls, ms"
	inHostStalls                   = "payments in host stalls, %"
)

// maintenanceFlags holds the flags of the rows of maintenance.
type maintenanceFlags struct {
	rate, topicMiB int
	timeline       bool
}

// define adds the flags. A published run has only those that the pages can describe.
func (f *maintenanceFlags) define(flags *flag.FlagSet, publish bool) {
	runner.Between(flags, &f.rate, "payment-rate", defaultPaymentRate, 1, 100_000, "maintenance: payments per second; each rate has its own saved results")
	runner.Between(flags, &f.topicMiB, "size", defaultTopicMiB, 4, 2047, "maintenance: MiB of the topic that the work is on")

	if !publish {
		flags.BoolVar(&f.timeline, "timeline", false, "print the slowest payment and bare sync of each half second")
	}
}

// maintenanceRows returns a row for each work, with a prefix before its name.
func maintenanceRows(prefix string) (all []row) {
	for _, w := range works() {
		all = append(all, row{name: prefix + w.name, title: w.title, section: maintenance, measure: w.measure, targets: w.targets()})
	}
	return all
}

func (w work) targets() []target {
	const kafkas, releases = "× Kafka", "× " + latestRelease
	besideNeighbor := atMost("p99", ratio(p99, kafka), 0.5, kafkas)
	noWorse := atMost("p99", pairedRatio(p99, oncemq, latestRelease), 1+releaseTolerance, releases)

	switch {
	case w.name == quietWork.name, w.underQuota, w.isControl:
		return nil
	case w.name == "replay":
		return []target{besideNeighbor, noWorse}
	case w.name == "bulk", w.name == "large":
		return []target{besideNeighbor, noWorse, atLeast("throughput", ratio(throughput, latestRelease), 0.9, releases)}
	}

	targets := []target{
		atMost("p99", own(timesQuiet), 3, "× quiet"),
		atMost("p99 without host stalls", own(timesQuietNoStalls), 3, "× quiet"),
	}
	if w.onKafka {
		targets = append(targets, atMost("p99", ratio(p99, kafka), 1, kafkas))
	}
	return append(targets, noWorse, atMost("time", ratio(elapsedTime, latestRelease), 1.5, releases))
}

// measure runs the work on each subject that has it.
func (w work) measure(s *session, ctx context.Context, v values) error {
	var contenders []contender
	for _, subject := range s.cfg.subjects {
		if subject == kafka && !w.onKafka || subject != oncemq && (w.underQuota || w.isControl) {
			continue
		}
		contenders = append(contenders, contender{subject, func() (sample, error) {
			got, err := w.runOn(ctx, s, subject)
			if err != nil { // the next row must not inherit a cluster in an unknown state
				return nil, errors.Join(err, s.removePaymentCluster(subject))
			}
			return got, nil
		}})
	}
	return s.alternate(ctx, v, contenders...)
}

// runOn measures the work once, and compares it with the quiet runs of the same cluster.
func (w work) runOn(ctx context.Context, s *session, subject string) (sample, error) {
	c, err := s.paymentCluster(ctx, subject)
	if err != nil {
		return nil, err
	}
	return c.compareWithQuiet(w, subject, func(w work) (sample, error) { return c.takeTurn(ctx, w) })
}

// compareWithQuiet runs a work, after any quiet runs that the cluster still lacks.
func (c *paymentCluster) compareWithQuiet(w work, subject string, run func(work) (sample, error)) (sample, error) {
	for w.name != quietWork.name && len(c.quietP99s) < minQuietRuns {
		quiet, err := c.compareWithQuiet(quietWork, subject, run)
		if err != nil {
			return nil, fmt.Errorf("quiet run: %w", err)
		}
		c.record(values{}, subject+", quiet", quiet)
	}

	got, err := run(w)
	if err != nil {
		return nil, err
	}
	if w.name == quietWork.name {
		c.quietP99s = append(c.quietP99s, got[p99NoStalls]) // earlier runs have caused any stalls
		return got, nil
	}

	got[timesQuiet] = got[p99] / median(c.quietP99s)
	got[timesQuietNoStalls] = got[p99NoStalls] / median(c.quietP99s)
	switch {
	case w.underQuota:
		got[dataSize] = mebibytes(c.bytesUnderQuota())
	case w.name != "merge" && w.name != "control-cpu": // these have no size in bytes
		got[dataSize] = mebibytes(c.topicBytes)
	}
	if w.hasThroughput {
		got[throughput] = got[dataSize] / got[elapsedTime]
	}
	return got, nil
}

// paymentCluster returns a subject's cluster, which it starts on first use.
func (s *session) paymentCluster(ctx context.Context, subject string) (_ *paymentCluster, err error) {
	if c := s.paymentClusters[subject]; c != nil {
		return c, nil
	}

	c := &paymentCluster{session: s, binary: s.cfg.binary, topicBytes: int64(s.cfg.maintenance.topicMiB) * mib}
	if subject == latestRelease {
		if err := s.buildBaseline(ctx); err != nil {
			return nil, err
		}
		c.binary = s.cfg.baseline
	}

	if s.paymentClusters == nil {
		s.paymentClusters = make(map[string]*paymentCluster)
	}
	s.paymentClusters[subject] = c // the caller removes it after an error
	if subject == kafka {
		return c, c.startKafka(ctx)
	}
	return c, c.startOnceMQ(ctx)
}

func (s *session) removePaymentCluster(subject string) error {
	c := s.paymentClusters[subject]
	if c == nil {
		return nil
	}
	delete(s.paymentClusters, subject)
	return c.remove()
}

func (s *session) removePaymentClusters() (err error) {
	for subject := range s.paymentClusters {
		err = errors.Join(err, s.removePaymentCluster(subject))
	}
	return err
}
