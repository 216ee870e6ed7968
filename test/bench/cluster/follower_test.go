package main

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/tools/bench"
)

// A bad second shows despite a good mean.
func TestSummarizeFindsWorstSecond(t *testing.T) {
	const ms = time.Millisecond
	got := summarize(&bench.Result{DurationMs: 2500, RecordBytes: 1 << 10, Produce: &bench.Stream{
		MiBPerSecond: 1, Timeline: []int64{2000, 10}, LongestGapMs: 900, Latency: bench.Latency{P99Ms: 9},
	}})
	if want := (interval{took: 2500 * ms, rate: 1 << 20, least: 10 << 10, p99: 9 * ms, gap: 900 * ms}); got != want {
		t.Errorf("summarize = %#v, want %#v", got, want)
	}
}

func TestFollowerLimits(t *testing.T) {
	cfg, err := parseFlags([]string{"--follower"})
	if err != nil {
		t.Fatal(err)
	}
	for problem, s := range map[string]interval{
		"":                         {least: 50, p99: 20, gap: 5 * time.Second},
		"worst second has 0.49":    {least: 49, p99: 20},
		"p99 is 2.10":              {least: 50, p99: 21},
		"nothing was acknowledged": {least: 50, p99: 20, gap: 6 * time.Second},
	} {
		tr := &followerRun{benchmark: &benchmark{cfg: cfg, out: io.Discard}, healthy: interval{rate: 100, p99: 10}}
		tr.checkLimits("frozen", s, cfg.limits.p99)
		if len(tr.failures) != min(len(problem), 1) || problem != "" && !strings.Contains(tr.failures[0].Error(), problem) {
			t.Errorf("%v: missed %v, want %q", s, tr.failures, problem)
		}
	}
}
