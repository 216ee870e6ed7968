package mirrorcmd

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/mirror/preflight"
)

// A mirror is as healthy as its worst partition.
func TestStatusJudgesEveryPartition(t *testing.T) {
	now := time.UnixMilli(1_000_000)
	aged := func(age time.Duration) int64 { return now.Add(-age).UnixMilli() }
	for _, c := range []struct {
		second adminapi.Checkpoint
		state  adminapi.MirrorState
		err    error
		want   string
	}{
		{second: adminapi.Checkpoint{Time: aged(time.Minute), Warning: "tombstones"}},
		{second: adminapi.Checkpoint{Time: aged(time.Minute + time.Millisecond)}, want: "older than 1m0s"},
		{second: adminapi.Checkpoint{}, want: "no checkpoint yet"},
		{second: adminapi.Checkpoint{Time: aged(0), Fault: "diverged"}, want: "diverged"},
		{second: adminapi.Checkpoint{Time: aged(0)}, state: adminapi.MirrorSealed, want: "sealed"},
		{second: adminapi.Checkpoint{Time: aged(0), Differences: []adminapi.Difference{{}}, Omitted: 2}, want: "3 differences"},
		{err: errors.New("denied"), want: "unknown"},
	} {
		m := adminclient.Mirror{Mirror: adminapi.Mirror{State: c.state}, CheckpointErr: c.err}
		m.Checkpoints = []adminclient.Checkpoint{{Checkpoint: adminapi.Checkpoint{Time: aged(0)}}, {Checkpoint: c.second}}
		if s := (statusOptions{maxAge: time.Minute}).judge(m, now); s.Healthy != (c.want == "") || !strings.Contains(s.Problem, c.want) {
			t.Errorf("%+v: healthy = %t with %q, want the problem %q", c.second, s.Healthy, s.Problem, c.want)
		}
	}

	ahead := adminclient.Mirror{Checkpoints: []adminclient.Checkpoint{{Checkpoint: adminapi.Checkpoint{Time: aged(-time.Hour)}}}}
	if s := (statusOptions{maxAge: time.Minute}).judge(ahead, now); s.Healthy {
		t.Error("a checkpoint in the future is healthy, and would hide a stopped copier")
	}
}

func TestMetricsHaveLimitedSeriesAndCompleteTotals(t *testing.T) {
	var p mirror.Progress
	for i := range 2 * (topicSeriesMax + 1) {
		p.Partitions = append(p.Partitions, mirror.PartitionProgress{Topic: fmt.Sprintf("t%05d", i/2), Lag: 3, Stopped: i == 0})
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector(func() summary { return newSummary(p) }))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	sums := make(map[string]float64)
	for _, family := range families {
		for _, m := range family.GetMetric() {
			sums[family.GetName()] += m.GetGauge().GetValue()
		}
	}
	for name, want := range map[string]float64{
		"oncemq_mirror_lag_offsets":        6 * (topicSeriesMax + 1),
		"oncemq_mirror_topic_lag_offsets":  6 * topicSeriesMax,
		"oncemq_mirror_stopped_partitions": 1,
	} {
		if sums[name] != want {
			t.Errorf("%s = %v, want %v", name, sums[name], want)
		}
	}
}

func TestCheckPrintsEachMessageOnce(t *testing.T) {
	findings := []preflight.Finding{{Level: preflight.Error, Check: "groups", Subject: "a\nb", Message: "no\x1b"}}
	for range subjectsMax + 2 {
		findings = append(findings, preflight.Finding{Level: preflight.Note, Check: "settings", Subject: "t", Message: "skipped"})
	}

	var out strings.Builder
	if err := (checkOptions{}).print(&out, findings); err != nil {
		t.Fatal(err)
	}
	want := "error      groups: no\\x1b\n             \"a\\nb\"\nnote       settings: skipped\n             " +
		strings.Repeat("t, ", subjectsMax-1) + "t and 2 more, which --json lists\n"
	if out.String() != want {
		t.Errorf("output:\n%s\nwant:\n%s", &out, want)
	}
}
