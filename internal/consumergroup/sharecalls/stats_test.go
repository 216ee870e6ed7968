package sharecalls

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

func (w *world) stats(limit int) Stats {
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
	defer cancel()
	return w.services[1].Stats(ctx, limit)
}

func TestStatsCountWhatTheyLeaveOut(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() {
			w.addGroups(2)
			w.replicas[0].hung = true
			w.replicas[1].groups[0].Group = "\xff"
			delete(w.positions, stored{"group-0", 1})
		})

		got := w.stats(10)
		first := PartitionStats{Topic: "payments", Partition: 1, Progress: w.replicas[1].groups[1]}
		if len(got.Partitions) != 7 || got.Partitions[0] != first || got.Unlisted != 2*partitionCount-7 {
			t.Errorf("stats = %+v, want 7 rows from %+v, and the rest as unlisted", got, first)
		}
	})
}

func TestCountersStartAtZeroAndEndAfterTheirGroup(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		want := func(counts map[string]Counts) {
			t.Helper()
			if got := w.stats(0).Counts; !maps.Equal(got, counts) {
				t.Fatalf("counts = %v, want %v", got, counts)
			}
		}

		w.join()
		want(map[string]Counts{"billing": {}})

		w.host(0).Count("billing", share.Accepted, 2)
		w.host(1).Count("billing", share.Accepted, 3)
		w.set(func() { w.replicas[0].groups = []share.Progress{{Group: "billing"}} })
		w.pass(time.Hour)
		want(map[string]Counts{"billing": {share.Accepted: 5}})

		w.set(func() { w.replicas[0].groups = nil })
		w.pass(idleRoundsMax * reportInterval)
		want(map[string]Counts{"billing": {share.Accepted: 5}})
		w.pass(reportInterval)
		want(nil)
	})
}

func TestGroupsBeyondTheLimitShareCounters(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.host(0).Count("\xff", share.Rejected, 1)
		for i := range 2 * countedMax {
			w.host(0).Count(fmt.Sprint(i), share.Accepted, 1)
		}
		w.host(0).Count("0", share.Accepted, 1)

		got := w.stats(0).Counts
		if len(got) != countedMax || got["0"][share.Accepted] != 2 || got[""] != (Counts{share.Accepted: countedMax + 1, share.Rejected: 1}) {
			t.Errorf("%d groups, with %v for the first and %v for the rest", len(got), got["0"], got[""])
		}
	})
}
