//go:build linux

package main

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const pageBefore, pageAfter = "# Benchmarks\n\n", "\n## Failover\n"

// newDocs returns a directory with a page whose generated part is outdated.
func newDocs(t *testing.T) string {
	docs := t.TempDir()
	if err := os.WriteFile(pageFile(docs), []byte(pageBefore+beginMarker+"outdated\n"+endMarker+pageAfter), 0o644); err != nil {
		t.Fatal(err)
	}
	return docs
}

func runWith(t *testing.T, docs string, change func(*config), args ...string) (page string, err error) {
	t.Helper()
	cfg, err := parseFlags(append(args, "--docs", docs, "--dir", t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	change(&cfg)
	err = run(t.Context(), cfg, io.Discard)
	text, readErr := os.ReadFile(pageFile(docs))
	if readErr != nil {
		t.Fatal(readErr)
	}
	return string(text), err
}

func wantLines(t *testing.T, page string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !strings.Contains(page, line) {
			t.Errorf("page lacks %q", line)
		}
	}
	if t.Failed() {
		t.Log(page)
	}
}

func TestPageShowsMediansVerdictsAndLosses(t *testing.T) {
	docs, v := newDocs(t), values{}
	for _, x := range []float64{9, 1, 2} {
		v.add(oncemq, sample{p50: x, p90: 6, p99: 8, p999: 9, cpuPerGiB: 6})
		v.add(kafka, sample{p50: 1, p90: 9, p99: 10, p999: 12, cpuPerGiB: 10})
	}
	if err := (results{"many-partitions": {Values: v}}).save(docs); err != nil {
		t.Fatal(err)
	}
	page, err := runWith(t, docs, func(*config) {}, "--only", "none")
	if err != nil || !strings.HasPrefix(page, pageBefore+beginMarker) || !strings.HasSuffix(page, endMarker+pageAfter) || strings.Contains(page, "outdated") {
		t.Errorf("error %v; want a page with only its generated part replaced", err)
	}
	wantLines(t, page,
		"| p50 | ≤ 1 × Kafka | 2.00 × Kafka | **missed** |",
		"| p99 | ≤ 5 ms or ≤ 1 × Kafka | 8.00 ms, 0.800 × Kafka | holds |",
		"| CPU | ≤ 0.7 × Kafka | 0.600 × Kafka | holds |",
		"| start | ≤ 30 ms | – | not measured |",
		"| Kafka | p50, ms | 2.00 | 1.00 | 2.00 |\n\n", // the only loss
		"| 2.00 (1.00 to 9.00) |",
		"(images/bench-many-partitions.svg)")
	if _, err := os.Stat(filepath.Join(docs, "images", "bench-many-partitions.svg")); err != nil {
		t.Error(err)
	}
}

func TestFailedRowKeepsSavedAndLaterRows(t *testing.T) {
	docs := newDocs(t)
	if err := (results{"restart": {Values: values{oncemq: {readyTime: {1234}}}}}).save(docs); err != nil {
		t.Fatal(err)
	}
	broken := errors.New("broken")
	page, err := runWith(t, docs, func(cfg *config) {
		for i, failure := range []error{broken, nil} {
			cfg.rows[i].measure = func(_ *session, _ context.Context, v values) error {
				v.add(oncemq, sample{readyTime: 20, resident: 800})
				return failure
			}
		}
	}, "--only", "overload,start", "--binary", "true")
	if !errors.Is(err, broken) {
		t.Errorf("run = %v, want the row's error", err)
	}
	wantLines(t, page, "| 20.0 ms | **run failed** |", "| 1,234 ms | holds |", "| 800 MiB | **missed** |", "--only start,overload")
}

func TestAlternateRotatesAndDropsAFailedContender(t *testing.T) {
	s := &session{cfg: config{rounds: 3}, out: io.Discard, syncDisk: func() {}}
	var order []string
	broken := errors.New("broken")
	of := func(name string, err error) contender {
		return contender{name, func() (sample, error) {
			order = append(order, name)
			return sample{p50: 1}, err
		}}
	}
	v := values{}
	err := s.alternate(t.Context(), v, of("a", nil), of("b", nil), of("c", broken))
	if want := strings.Fields("a b c b a a b"); !slices.Equal(order, want) || !errors.Is(err, broken) || len(v["b"][p50]) != 3 || v["c"] != nil {
		t.Errorf("order %v, values %v, error %v; want %v", order, v, err, want)
	}
}

func TestExponentSeesGrowthBehindAFixedCost(t *testing.T) {
	for name, c := range map[string]struct {
		cost   func(n float64) float64
		linear bool
	}{
		"constant":  {func(float64) float64 { return 20 }, true},
		"noise":     {func(n float64) float64 { return 20 + 5*math.Sin(n) }, true},
		"linear":    {func(n float64) float64 { return 20 + n }, true},
		"quadratic": {func(n float64) float64 { return 20 + n*n/600_000 }, false},
		"missing":   {func(n float64) float64 { return 20 / (n - 100) }, false},
	} {
		v := values{}
		for _, n := range partitionsAxis.points {
			v.add(withSeparators(n), sample{resident: c.cost(float64(n))})
		}
		if got := partitionsAxis.exponent(v, resident); (got <= maxExponent) != c.linear {
			t.Errorf("%s: exponent = %.2f, want linear = %v", name, got, c.linear)
		}
	}
}

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range []string{
		"--only latency,typo", "--rounds 0", "--duration 0s", "--warmup 1h", "latency",
		"cluster --partitions 10001", "cluster --producers 0", "cluster --batch 1023", "cluster --rate 0", "cluster --duration 99ms",
		"cluster surplus", "startup --producers -1", "startup --batches 6", "startup --log-partitions 0", "tls --only latency",
	} {
		if _, err := parseFlags(strings.Fields(args)); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}
