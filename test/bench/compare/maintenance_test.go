//go:build integration && linux

package main

import (
	"context"
	"io"
	"maps"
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
		calm  bool
	}{
		"no sync yet":                   {nil, false},
		"a sync that hangs":             {[]timing{timingAt(990, 1)}, false},
		"less than a period":            {[]timing{timingAt(1099, 1)}, false},
		"a whole period":                {[]timing{timingAt(1100, 1)}, true},
		"a slow sync before":            {[]timing{timingAt(800, 60), timingAt(1100, 1)}, true},
		"a slow sync that ends in it":   {[]timing{timingAt(990, 60), timingAt(1100, 1)}, false},
		"a period after the slow syncs": {[]timing{timingAt(1000, 60), timingAt(1200, 60), timingAt(1360, 1)}, true},
		"a disk that is always slow":    {[]timing{timingAt(2500, 60)}, true},
	} {
		if _, calm := calmUntil(test.syncs, time.UnixMilli(began), 100*time.Millisecond); calm != test.calm {
			t.Errorf("%s: calm = %v, want %v", name, calm, test.calm)
		}
	}
}

func TestWindowCountsWhatWasDueInIt(t *testing.T) {
	win := window{opened: time.UnixMilli(1000), workEnded: time.UnixMilli(2000), closed: time.UnixMilli(4000)}
	payments := []timing{timingAt(999, 9000), timingAt(1000, 1), timingAt(1500, 2), timingAt(3999, 700), timingAt(4000, 9000)}
	syncs := []timing{timingAt(999, 9000), timingAt(1500, 4), timingAt(2500, 400)}

	got, err := win.summarize(payments, syncs)

	want := sample{
		p50: 1, p99: 2, slowest: 2, p99UntilCalm: 700, bareSyncP99: 4, elapsedTime: 1,
		p99NoStalls: 2, bareSyncNoStalls: 4, inHostStalls: 0,
	}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("summarize = %v, %v, want %v", got, err, want)
	}
}

// The disk stalls twice. Only the longer stall ends with a report, so the other one must still count.
func TestOnlyStallsWithAMemoryReportAreLeftOut(t *testing.T) {
	win := window{opened: time.UnixMilli(1000), workEnded: time.UnixMilli(2000), closed: time.UnixMilli(2000)}
	syncs := []timing{timingAt(1000, 1), timingAt(1010, 40), timingAt(1500, 1), timingAt(1510, 90), timingAt(1700, 1)}
	syncs[3].memoryReports, syncs[4].memoryReports = 2, 2
	payments := []timing{timingAt(1012, 38), timingAt(1490, 1), timingAt(1499, 101), timingAt(1599, 2), timingAt(1600, 1)}

	got, err := win.summarize(payments, syncs)

	if err != nil || got[p99] != 101 || got[p99NoStalls] != 38 || got[bareSyncNoStalls] != 40 || got[inHostStalls] != 40 {
		t.Errorf("summarize = %v, %v; want a p99 of 101, and 38 and 40 without 40%% of the payments", got, err)
	}
}

func TestMemoryReportsAreSummedOverTheCPUs(t *testing.T) {
	const others = "           CPU0       CPU1\n 31:          0         64  PCI-MSIX-0000:00:01.0    3-edge      virtio0-stats\n"
	const reports = " 32:         36          5  PCI-MSIX-0000:00:01.0    4-edge      virtio0-reporting_vq\n"

	if without, with := parseMemoryReports(others), parseMemoryReports(others+reports); without != 0 || with != 41 {
		t.Errorf("%d reports without the interrupt and %d with it, want 0 and 41", without, with)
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
				return sample{p99NoStalls: 284}, nil
			}
			return sample{p99NoStalls: 2}, nil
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
				v.add(oncemq, sample{dataSize: 512, p99: latency, timesQuiet: latency / 2, p99NoStalls: latency / 2, bareSyncNoStalls: 3, elapsedTime: 8})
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
		"| the topic is deleted | 10.0 | 5.00 | 150 |\n",
		"| the topic is deleted, at 100 payments/s | 4.00 | 2.00 | 150 |\n",
		"| the topic is deleted | OnceMQ | – | – | 3.00 | 8.00 |\n|  | Kafka | – | – | – | 1.00 |\n",
		"--payment-rate 100 --size 512 --only maintenance-delete`")

	saved, err := loadResults(docs)
	if err != nil {
		t.Fatal(err)
	}
	wantVerdicts(t, saved, "maintenance-delete", missed, notMeasured, holds, holds, missed)
	wantVerdicts(t, saved, "maintenance-delete@100", holds, notMeasured, holds, holds, missed)
}
