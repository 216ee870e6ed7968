package main

import (
	"strings"
	"testing"
)

func TestFlags(t *testing.T) {
	cfg, err := parseFlags([]string{"--rounds", "2", "--p99", "3"})
	if err != nil || cfg.rounds != 2 || cfg.batch != 16384 || cfg.limits != (limits{raw: 0.6, without: 0.9, p99: 3}) {
		t.Errorf("%+v, %v", cfg, err)
	}
	for _, args := range [][]string{
		{"--rounds", "0"}, {"--partitions", "10001"}, {"--producers", "0"}, {"--batch", "1023"}, {"--batch", "2000", "--record", "1001"},
		{"--rate", "0"}, {"--duration", "99ms"}, {"--raw", "-1"}, {"surplus"},
	} {
		if _, err := parseFlags(args); err == nil {
			t.Errorf("parseFlags(%v) succeeded, want an error", args)
		}
	}
}

func TestMedian(t *testing.T) {
	if median([]float64{9, 1, 2}) != 2 || median([]float64{4, 1, 2, 9}) != 3 || median[float64](nil) != 0 {
		t.Error("wrong median")
	}
}

func TestLimitsApplyToMedianRatios(t *testing.T) {
	good := pair{independent: 100, healthy: measured{rate: 20, p99: 10}, degraded: measured{rate: 18, p99: 20}}
	both := func(p pair) pairs {
		ps := pairs{p, p}
		ps[0].state, ps[1].state = dead, frozen
		return ps
	}
	slowDisk, slowHurt, lateHurt, noLatency := good, good, good, good
	slowDisk.independent = 101
	slowHurt.degraded.rate = 17
	lateHurt.degraded.p99 = 21
	noLatency.healthy.p99 = 0
	for _, test := range []struct {
		name    string
		pairs   pairs
		limits  limits
		problem []string
	}{
		{"at the limits", both(good), limits{0.6, 0.9, 2}, nil},
		{"slower than the raw disk", both(slowDisk), limits{0.6, 0.9, 2}, []string{"0.59 of the raw disk's"}},
		{"low degraded throughput", both(slowHurt), limits{0.6, 0.9, 2}, []string{"dead: throughput is 0.85", "frozen: throughput is 0.85"}},
		{"high degraded latency", both(lateHurt), limits{0.6, 0.9, 2}, []string{"dead: p99 is 2.10", "frozen: p99 is 2.10"}},
		{"nothing was measured", both(noLatency), limits{0.6, 0.9, 2}, []string{"p99 is 0.00"}},
		{"no limits", both(lateHurt), limits{}, nil},
		{"one of three rounds is bad", append(both(good), append(both(good), both(slowHurt)...)...), limits{0.6, 0.9, 2}, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			err := test.pairs.checkLimits(test.limits)
			if (err == nil) != (test.problem == nil) {
				t.Fatalf("error %v", err)
			}
			for _, problem := range test.problem {
				if !strings.Contains(err.Error(), problem) {
					t.Errorf("checkLimits = %v, want it to contain %q", err, problem)
				}
			}
		})
	}
}
