package main

import (
	"io"
	"strings"
	"testing"
	"time"
)

// A bad second shows though the mean is good, and the part of one at the end is none.
func TestStretch(t *testing.T) {
	const ms = time.Millisecond
	got := stretchOf(2500*ms, 10, []time.Duration{100 * ms, 200 * ms, 300 * ms, 400 * ms, 1900 * ms}, []time.Duration{1, 9, 2, 3, 4})
	if want := (stretch{took: 2500 * ms, rate: 20, least: 10, p99: 9, gap: 1500 * ms}); got != want {
		t.Errorf("%#v, want %#v", got, want)
	}
}

func TestJudgeFollower(t *testing.T) {
	cfg, err := parseFlags([]string{"--follower"})
	if err != nil {
		t.Fatal(err)
	}
	for wrong, s := range map[string]stretch{
		"":                         {least: 50, p99: 20, gap: 5 * time.Second},
		"a second has 0.49":        {least: 49, p99: 20},
		"p99 is 2.10":              {least: 50, p99: 21},
		"nothing was acknowledged": {least: 50, p99: 20, gap: 6 * time.Second},
	} {
		tr := &trial{pace: &pace{cfg: cfg, out: io.Discard}, healthy: stretch{rate: 100, p99: 10}}
		tr.judge("frozen", s, cfg.bounds.p99)
		if len(tr.missed) != min(len(wrong), 1) || wrong != "" && !strings.Contains(tr.missed[0].Error(), wrong) {
			t.Errorf("%v: missed %v, want %q", s, tr.missed, wrong)
		}
	}
}
