//go:build integration && linux

package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/tools/bench"
)

func TestSuiteFlags(t *testing.T) {
	cfg, err := parseFlags(strings.Fields("cluster --rounds 2 --only dead --batch 2000 --record 1001"))
	if err != nil || cfg.rounds != 2 || cfg.duration != 5*time.Second || len(cfg.rows) != 1 || cfg.publish {
		t.Fatalf("parseFlags = %+v, %v", cfg, err)
	}
	if err := cfg.rows[0].measure(nil, t.Context(), nil); err == nil {
		t.Error("a record of more than half a batch was accepted")
	}
}

func TestCheckFailsOnEachMissedTarget(t *testing.T) {
	for _, test := range []struct {
		suite, subject, measure string
		runs                    []float64
		missed                  string
	}{
		{"cluster", degraded, throughput, []float64{18, 17, 18}, ""},
		{"cluster", rawDisk, throughput, []float64{101}, "all replicas is 0.594"},
		{"cluster", degraded, throughput, []float64{17}, "degraded throughput is 0.850"},
		{"cluster", degraded, p99, []float64{21}, "degraded p99 is 2.10"},
		{"cluster", healthy, p99, []float64{0}, "degraded p99 is –"},
		{"cluster", healthy, p99, nil, "degraded p99 is –"},
		{"cluster", degraded, p99, []float64{0}, "degraded p99 is –"},
		{"follower", whileFrozen, p99, []float64{0}, "frozen: p99 is –"},
		{"follower", afterFrozen, p99, []float64{21}, ""},
		{"follower", whileFrozen, p99, []float64{21}, "frozen: p99 is 2.10"},
		{"follower", whileFrozen, worstSecond, []float64{9.8}, "worst second is 0.490"},
		{"follower", whileFrozen, longestGap, []float64{6000}, "longest gap is 6,000"},
		{"idle", degraded, resident, []float64{401}, "memory per node with one dead is 401"},
	} {
		atTheLimits := func(_ *session, _ context.Context, v values) error {
			for range 3 {
				v.add(rawDisk, sample{throughput: 100})
				v.add(healthy, sample{throughput: 20, p99: 10})
				for _, subject := range []string{degraded, whileFrozen, afterFrozen, whileSlow, afterSlow, whileStopped, afterStopped, whileLeading} {
					v.add(subject, sample{throughput: 18, p99: 20, worstSecond: 10, longestGap: 5000, electionTime: 5000})
				}
			}
			v[test.subject][test.measure] = test.runs
			return nil
		}
		page, _, err := runWith(t, newDocs(t), func(cfg *config) {
			for i := range cfg.rows {
				cfg.rows[i].measure = atTheLimits
			}
		}, test.suite, "--check", "--binary", "true")
		if (err == nil) != (test.missed == "") || !strings.Contains(fmt.Sprint(err), test.missed) {
			t.Errorf("%+v: run = %v", test, err)
		}
		wantLines(t, page, "outdated") // a suite leaves the pages alone
	}
}

func TestRegressionCountsOnlyWhatExceedsTheNoise(t *testing.T) {
	for name, test := range map[string]struct {
		measure     string
		before, now []float64
		want        string
	}{
		"overlapping ranges":         {p50, []float64{1, 2}, []float64{2, 9}, "1.00"},
		"higher latency":             {p50, []float64{1, 2}, []float64{3, 4}, "1.50"},
		"lower throughput":           {throughput, []float64{40, 50}, []float64{10, 20}, "2.00"},
		"higher throughput":          {throughput, []float64{10, 20}, []float64{40, 50}, "0.200"},
		"only the release has a run": {p50, []float64{1}, nil, "–"},
	} {
		v := values{ofRelease + oncemq: {test.measure: test.before}, oncemq: {test.measure: test.now}}
		if got := number(regression(v)); got != test.want {
			t.Errorf("%s: regression = %s, want %s", name, got, test.want)
		}
	}
}

func TestReleaseAlternatesTheBuilds(t *testing.T) {
	var order []string
	r := row{measure: func(s *session, _ context.Context, v values) error {
		order = append(order, fmt.Sprint(s.cfg.binary, ",", s.cfg.faultBinary, ",", s.cfg.rounds))
		v.add(oncemq, sample{p50: float64(len(order))})
		return nil
	}}
	s := &session{cfg: config{rounds: 2, binary: "new", faultBinary: "faults", baseline: "old/oncemq"}}

	v := values{}
	err := s.againstRelease(t.Context(), v, r)

	const now, before = "new,faults,1", "old/oncemq,old/faultbroker,1"
	if want := []string{now, before, before, now}; err != nil || !slices.Equal(order, want) {
		t.Errorf("ran %q with error %v, want %q", order, err, want)
	}
	if !slices.Equal(v[oncemq][p50], []float64{1, 4}) || !slices.Equal(v[ofRelease+oncemq][p50], []float64{2, 3}) {
		t.Errorf("values = %v, want each run under its build", v)
	}
	if got := number(v.median(oncemq, p50+" ÷ release")); got != "0.917" {
		t.Errorf("median of the ratios 1/2 and 4/3 = %s, want 0.917", got)
	}
}

func TestStolenPercent(t *testing.T) {
	before, err := parseCPUTicks("cpu  10 0 10 100 0 0 0 5 7 0\ncpu0 1 2 3\n")
	if err != nil {
		t.Fatal(err)
	}
	after, err := parseCPUTicks("cpu  30 1 20 140 2 1 1 30 9 0\n")
	if got := after.stolenPercent(before); err != nil || got != 25 {
		t.Errorf("stolenPercent = %d, %v, want 25", got, err)
	}
	if _, err := parseCPUTicks("cpu 1 2 3\n"); err == nil {
		t.Error("a line without stolen time was accepted")
	}
}

// A bad second shows despite a good mean.
func TestSummarizeFindsWorstSecond(t *testing.T) {
	got := summarizePhase(&bench.Result{DurationMs: 2500, RecordBytes: 1 << 10, Produce: &bench.Stream{
		MiBPerSecond: 1, Timeline: []int64{2000, 256}, LongestGapMs: 900, Latency: bench.Latency{P99Ms: 9},
	}})
	if want := (sample{elapsedTime: 2.5, throughput: 1, worstSecond: 0.25, p99: 9, longestGap: 900}); !maps.Equal(got, want) {
		t.Errorf("summarizePhase = %v, want %v", got, want)
	}
}

func TestStartupFiles(t *testing.T) {
	data := t.TempDir()
	var want []string
	for name, read := range map[string]bool{
		"groups/0/02.base": true, "groups/0/02.log": true, "groups/0/02.idx": false,
		"groups/1/02.base": false, "groups/1/02.log": false, "groups/1/10.base": true, "groups/1/10.log": true, "groups/1/20.log": true,
		"state-1": false,
	} {
		path := filepath.Join(data, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("12345"), 0o600); err != nil {
			t.Fatal(err)
		}
		if read {
			want = append(want, path)
		}
	}
	got, err := startupFiles(data)
	slices.Sort(got)
	slices.Sort(want)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	if size, err := readFiles(got); err != nil || size != 25 {
		t.Errorf("read %d bytes, %v, want 25", size, err)
	}
	if err := os.Remove(filepath.Join(data, "groups/0/02.base")); err != nil {
		t.Fatal(err)
	}
	if _, err := startupFiles(data); err == nil {
		t.Error("startupFiles accepted a Raft group without a snapshot")
	}
}
