//go:build linux

package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// This file has the suite release, which measures the rows of the pages on this build and on the
// latest release. Two separate runs could not be compared, because a VM changes its speed.

// ofRelease is the prefix of a subject on the release.
const ofRelease = "release: "

// maxRegression is how much worse than every run of the release all runs of a measure may be.
const maxRegression = 1.1

// comparedMeasures are the results of a row. Its other measures only describe a run.
var comparedMeasures = []string{
	throughput, p50, p99, readP50, cpuPerGiB, cpuPerRecord, setupCPU, readyTime, resident,
	storedAfterKill, storedAfterFreeze,
}

// releaseRows returns the rows of the pages that have no other comparison with the release.
func releaseRows(*flag.FlagSet) []row {
	scopes := publishedScopes
	scopes.subjects = []string{noKeys, partitionScope, topicScope, spreadScope}

	var all []row
	for _, r := range slices.Concat(ownRows(), scopes.rows()) {
		all = append(all, row{
			name: r.name, title: r.title,
			measure: func(s *session, ctx context.Context, v values) error { return s.againstRelease(ctx, v, r) },
			targets: []target{atMost("worst measure beyond the noise", regression, maxRegression, "× the release")},
		})
	}
	return all
}

// buildBaseline builds --baseline-commit with faultbroker beside it, unless the session has a baseline.
func (s *session) buildBaseline(ctx context.Context) (err error) {
	if s.cfg.baseline == "" {
		s.cfg.baseline, err = brokerproc.BuildCommit(ctx, s.cfg.baselineCommit, filepath.Join(s.dir, "baseline"), brokerproc.FaultBroker)
	}
	return err
}

// againstRelease runs one round of a row on each build in turn.
func (s *session) againstRelease(ctx context.Context, v values, r row) error {
	if err := s.buildBaseline(ctx); err != nil {
		return err
	}
	current, release := *s, *s
	release.cfg.binary = s.cfg.baseline
	release.cfg.faultBinary = filepath.Join(filepath.Dir(s.cfg.baseline), "faultbroker")

	builds := []struct {
		*session
		prefix string
	}{{&current, ""}, {&release, ofRelease}}

	for round := range s.cfg.rounds {
		for turn := range builds {
			b := builds[(round+turn)%len(builds)]
			b.cfg.rounds = 1
			b.out = io.Discard

			got := values{}
			if err := r.measure(b.session, ctx, got); err != nil {
				return fmt.Errorf("%sround %d: %w", b.prefix, round+1, err)
			}
			for subject, measures := range got {
				for name, runs := range measures {
					v.add(b.prefix+subject, sample{name: median(runs)})
				}
			}
		}
	}

	s.cfg.faultBinary = current.cfg.faultBinary // it is built on first use
	addRatiosToRelease(v)
	return nil
}

// addRatiosToRelease adds the median of each round's ratio, which also shows a difference that is
// smaller than the noise.
func addRatiosToRelease(v values) {
	for _, subject := range slices.Collect(maps.Keys(v)) {
		for _, measure := range comparedMeasures {
			v.add(subject, sample{measure + " ÷ release": pairedRatio(measure, subject, ofRelease+subject)(v)})
		}
	}
}

// regression returns the highest factor by which the best run of a measure is worse than the
// release's worst run. It is at most 1 if all their ranges overlap, and NaN if there is nothing to
// compare or only the release has a result.
func regression(v values) float64 {
	var factors []float64
	for name, measures := range v {
		subject, isRelease := strings.CutPrefix(name, ofRelease)
		for _, measure := range comparedMeasures {
			before, now := measures[measure], v[subject][measure]
			switch {
			case !isRelease || len(before) == 0:
			case len(now) == 0:
				return math.NaN()
			case measure == throughput:
				factors = append(factors, slices.Min(before)/slices.Max(now))
			default:
				factors = append(factors, slices.Min(now)/slices.Max(before))
			}
		}
	}

	if len(factors) == 0 {
		return math.NaN()
	}
	return slices.Max(factors)
}
