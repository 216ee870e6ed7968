//go:build integration && linux

package main

import (
	"context"
	"io"
	"maps"
	"strings"
	"testing"
	"time"
)

// timingAt returns a timing from two numbers of milliseconds.
func timingAt(due int64, latency time.Duration) timing {
	return timing{due: time.UnixMilli(due), latency: latency * time.Millisecond}
}

func TestWindowStaysOpenUntilTheDiskIsCalm(t *testing.T) {
	const began = 1000
	for name, test := range map[string]struct {
		syncs []timing
		since int64
		calm  bool
	}{
		"no sync yet":                   {nil, began, false},
		"a sync that hangs":             {[]timing{timingAt(990, 1)}, began, false},
		"less than a period":            {[]timing{timingAt(1099, 1)}, began, false},
		"a whole period":                {[]timing{timingAt(1100, 1)}, began, true},
		"a slow sync before":            {[]timing{timingAt(800, 60), timingAt(1100, 1)}, began, true},
		"a slow sync that ends in it":   {[]timing{timingAt(990, 60), timingAt(1100, 1)}, 1050, false},
		"a period after the slow syncs": {[]timing{timingAt(1000, 60), timingAt(1200, 60), timingAt(1360, 1)}, 1260, true},
		"a disk that is always slow":    {[]timing{timingAt(2500, 60)}, 2560, true},
	} {
		since, _, calm := calmPeriod(test.syncs, time.UnixMilli(began), 100*time.Millisecond)
		if since.UnixMilli() != test.since || calm != test.calm {
			t.Errorf("%s: calm = %v since %d, want %v since %d", name, calm, since.UnixMilli(), test.calm, test.since)
		}
	}
}

func TestWindowCountsWhatWasDueInIt(t *testing.T) {
	win := window{opened: time.UnixMilli(1000), workEnded: time.UnixMilli(2000), calmSince: time.UnixMilli(3000), closed: time.UnixMilli(4000), cpusBusy: 80}
	payments := []timing{timingAt(999, 9000), timingAt(1000, 1), timingAt(1500, 2), timingAt(3999, 700), timingAt(4000, 9000)}
	syncs := []timing{timingAt(999, 9000), timingAt(2500, 400)}

	got, err := win.summarize(payments, syncs)

	want := sample{p50: 2, p99: 700, p99InWork: 2, slowest: 700, bareSyncP99: 400, cpusBusy: 80, elapsedTime: 1, untilCalm: 2}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("summarize = %v, %v, want %v", got, err, want)
	}
}

func TestOneStalledQuietRunDoesNotChangeTimesQuiet(t *testing.T) {
	for stalled := range 3 {
		c := &paymentCluster{session: &session{out: io.Discard}}
		quietRuns := 0
		run := func(w work) (sample, error) {
			if w.name != quietWork.name {
				return sample{p99: 10}, nil
			}
			if quietRuns++; quietRuns == stalled+1 {
				return sample{p99: 284}, nil
			}
			return sample{p99: 2}, nil
		}

		for range 2 {
			got, err := c.compareWithQuiet(work{name: "backup"}, oncemq, run)
			if err != nil || got[timesQuiet] != 5 || quietRuns != 3 {
				t.Errorf("stall in quiet run %d: %v × quiet after %d quiet runs, error %v; want 5 after 3", stalled+1, got[timesQuiet], quietRuns, err)
			}
		}
	}
}

func TestMaintenanceAtALowerRateIsSavedBesideTheDefault(t *testing.T) {
	docs := newDocs(t)
	measure := func(latency float64, args ...string) string {
		page, _, err := runWith(t, docs, func(cfg *config) {
			cfg.rows[0].measure = func(_ *session, _ context.Context, v values) error {
				v.add(oncemq, sample{dataSize: 512, p99: latency, timesQuiet: latency / 2, bareSyncP99: 3, elapsedTime: 8})
				v.add(latestRelease, sample{p99: 800, elapsedTime: 5})
				v.add(kafka, sample{p99: 150, elapsedTime: 1})
				return nil
			}
		}, append(args, "--only", "maintenance-delete", "--binary", "true")...)
		if err != nil {
			t.Fatal(err)
		}
		return page
	}

	measure(10)
	page := measure(4, "--payment-rate", "100", "--size", "512")

	wantLines(t, page,
		"| the topic is deleted | 512 | 10.0 | 5.00 | 3.00 | 800 | 150 | 8.00 | 5.00 | 1.00 |\n",
		"| the topic is deleted, at 100 payments/s | 512 | 4.00 | 2.00 |",
		"| the topic is deleted | p99, × quiet | ≤ 3, missed |\n|  | p99, × Kafka | ≤ 1 |\n|  | time, × 0.4.0 | ≤ 1.5, missed |\n",
		"| the topic is deleted, at 100 payments/s | p99, × quiet | ≤ 3 |\n",
		"--payment-rate 100 --size 512 --only maintenance-delete`")
}

func TestBulkThroughputMissesOnlyBeyondTheNoise(t *testing.T) {
	for _, name := range []string{"maintenance-bulk", "maintenance-large"} {
		for want, runs := range map[int][]float64{0: {60, 95}, 1: {60, 85}} {
			saved := results{name: {Values: values{oncemq: {throughput: runs}, latestRelease: {throughput: {100, 140}}}}}
			if got := strings.Count(targetTable(saved), "throughput beyond the noise, × 0.4.0 | ≥ 0.9, missed |"); got != want {
				t.Errorf("%s, runs of %v MiB/s: %d targets are missed, want %d", name, runs, got, want)
			}
		}
	}
}
