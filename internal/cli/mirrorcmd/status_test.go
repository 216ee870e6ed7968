package mirrorcmd

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// A transaction of Flink stays open for many intervals, and that is no reason for an alarm.
func TestWaitIsAProblemOnlyOnceTheCheckpointIsOld(t *testing.T) {
	now := time.UnixMilli(1_000_000)
	young, old := now.Add(-time.Minute).UnixMilli(), now.Add(-time.Minute).UnixMilli()-1
	waiting := func(at int64) adminclient.Checkpoint {
		return adminclient.Checkpoint{Checkpoint: adminapi.Checkpoint{Time: at, Fault: "open", Waiting: true}}
	}
	stopped := adminclient.Checkpoint{Checkpoint: adminapi.Checkpoint{Time: young, Fault: "stopped"}}

	for _, c := range []struct {
		checkpoints []adminclient.Checkpoint
		problem     string
	}{
		{[]adminclient.Checkpoint{waiting(young)}, ""},
		{[]adminclient.Checkpoint{waiting(old)}, "open"},
		{[]adminclient.Checkpoint{waiting(0)}, "open"},
		{[]adminclient.Checkpoint{waiting(young), stopped}, "stopped"},
	} {
		m := adminclient.Mirror{Mirror: adminapi.Mirror{State: adminapi.MirrorCopying}, Checkpoints: c.checkpoints}
		if s := (statusOptions{maxAge: time.Minute}).judge(m, now); s.Problem != c.problem || s.Healthy != (c.problem == "") {
			t.Errorf("%+v: healthy = %v with the problem %q, want %q", c.checkpoints, s.Healthy, s.Problem, c.problem)
		}
	}
}
