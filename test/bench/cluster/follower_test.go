package main

import (
	"io"
	"strings"
	"testing"
	"time"
)

// A bad second shows despite a good mean, and a partial last second is ignored.
func TestSummarizeFindsWorstSecond(t *testing.T) {
	const ms = time.Millisecond
	got := summarize(2500*ms, 10, []time.Duration{100 * ms, 200 * ms, 300 * ms, 400 * ms, 1900 * ms}, []time.Duration{1, 9, 2, 3, 4})
	if want := (interval{took: 2500 * ms, rate: 20, least: 10, p99: 9, gap: 1500 * ms}); got != want {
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
