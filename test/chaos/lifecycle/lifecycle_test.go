//go:build integration

package main

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

func TestFlags(t *testing.T) {
	if cfg, err := parseFlags(chaos.New("", io.Discard), nil); err != nil || len(cfg.steps) != len(steps) {
		t.Errorf("default = %+v, %v, want all steps", cfg, err)
	}
	for _, line := range []string{"--steps upgrade,corrupt", "--steps grow,decommission --check-timing", "--steps backup"} {
		if _, err := parseFlags(chaos.New("", io.Discard), strings.Fields(line)); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
	for _, line := range []string{
		"--steps shrink", "--steps finalize", "--steps rollback", "--steps decommission",
		"--steps corrupt --check-timing", "--rate 0", "--preload 1", "--catchup-rate 0", "surplus",
	} {
		if _, err := parseFlags(chaos.New("", io.Discard), strings.Fields(line)); err == nil {
			t.Errorf("%s succeeded, want an error", line)
		}
	}
}

// The group has consumed offsets 0 to 2 and committed 2.
func TestGroupViolationsAreDetected(t *testing.T) {
	deliver := func(offset int64) func(*group) {
		return func(g *group) {
			g.deliver(&kgo.Record{Offset: offset, Value: history.AppendPayload(nil, history.Value{Number: offset}, recordBytes)})
		}
	}
	resume := func(at kgo.Offset) func(*group) {
		return func(g *group) { _, _ = g.checkResume(t.Context(), map[string]map[int32]kgo.Offset{topic: {0: at}}) }
	}
	fail := func(err error) func(*group) {
		return func(g *group) { g.checkError("fetch", fmt.Errorf("wrapped: %w", err)) }
	}
	for _, tc := range []struct {
		name     string
		event    func(*group)
		violates bool
	}{
		{"next record", deliver(3), false},
		{"redelivery", deliver(2), false},
		{"skipped record", deliver(4), true},
		{"corrupt record", func(g *group) { g.deliver(&kgo.Record{Offset: 3, Value: make([]byte, recordBytes)}) }, true},
		{"resumes at the commit", resume(kgo.NewOffset().At(2)), false},
		{"resumes below the commit", resume(kgo.NewOffset().At(1)), true},
		{"commit is gone", resume(kgo.NewOffset().AtStart()), true},
		{"coordinator has moved", fail(kerr.NotCoordinator), false},
		{"session has expired", fail(kerr.UnknownMemberID), false},
		{"offset out of range", fail(kerr.OffsetOutOfRange), true},
		{"log truncation", fail(&kgo.ErrDataLoss{}), true},
	} {
		g := &group{c: &lifecycle{Run: chaos.New("", io.Discard)}, committed: offsets{2}}
		for offset := range int64(3) {
			deliver(offset)(g)
		}
		if tc.event(g); (g.c.Err() != nil) != tc.violates {
			t.Errorf("%s: violation = %v, want one: %v", tc.name, g.c.Err(), tc.violates)
		}
	}
}

// The baseline's records take 10 ms, and so do all but the slow ones during moves.
func TestP99MayAtMostDouble(t *testing.T) {
	for _, tc := range []struct {
		records, slow int
		took          time.Duration
		passes        bool
	}{
		{1000, 1000, 20 * time.Millisecond, true},
		{1000, 10, time.Second, true},
		{1000, 11, 21 * time.Millisecond, false},
		{samplesMin - 1, 0, time.Millisecond, false},
	} {
		var l latencies
		now := time.Unix(0, 0)
		produce := func(records, slow int) period {
			start := now
			for i := range records {
				took := 10 * time.Millisecond
				if i < slow {
					took = tc.took
				}
				l.sent(0, now)
				now = now.Add(took)
				l.acknowledged(0, now)
			}
			return period{start, now}
		}
		l.addStep(baselineStep, produce(1000, 0))
		l.addStep("upgrade", produce(1000, 1000))
		l.addMove(produce(tc.records, tc.slow))
		if err := l.report(io.Discard, true); (err == nil) != tc.passes {
			t.Errorf("%+v: %v", tc, err)
		}
		if err := l.report(io.Discard, false); err != nil {
			t.Errorf("%+v without --check-timing: %v", tc, err)
		}
	}
}
