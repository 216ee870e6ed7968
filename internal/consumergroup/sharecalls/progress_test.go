package sharecalls

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
)

func allPayments() (all []metadata.PartitionID) {
	for i := range int32(partitionCount) {
		all = append(all, payments(i))
	}
	return all
}

func TestProgressComesFromConfirmedLeadersOnAnyNode(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		want := share.LeaderProgress{
			Progress: share.Progress{Group: "billing", Position: share.Position{ID: aState, Start: 3}, Lag: 4, Locked: 2, DeadLetters: 1},
			LogStart: 2, HighWatermark: 9, Gaps: gaps.List{{First: 5, Next: 7}},
		}
		w.set(func() {
			for i := range 3 {
				r := &w.replicas[i]
				r.groups = []share.Progress{{Group: "audit", Position: share.Position{ID: share.StateID{8}}}, want.Progress}
				r.status.LogStart, r.status.HighWatermark, r.status.Gaps = want.LogStart, want.HighWatermark, want.Gaps
			}
			w.replicas[1].groups = w.replicas[1].groups[:1]
			w.replicas[2].confirmErr = errInjected
		})

		for node := 1; node <= 2; node++ {
			got := w.services[node].ShareProgress(t.Context(), "billing", allPayments()[:3])
			if !reflect.DeepEqual(got[0], want) {
				t.Errorf("node %d: progress = %+v, want %+v", node, got[0], want)
			}
			if p := got[1]; p.Err != nil || p.Progress != (share.Progress{}) || p.LagFrom(0) != 5 || p.LagFrom(8) != 1 {
				t.Errorf("node %d: progress without state = %+v, want only the log's offsets", node, p)
			}
			if got[2].Err == nil {
				t.Errorf("node %d: progress of a deposed leader = %+v, want an error", node, got[2])
			}
		}
	})
}

func TestProgressOfMorePartitionsThanTheLimitOfCalls(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.addGroups(1) })
		asked := slices.Repeat(allPayments(), leadercall.CallsMax/partitionCount+1)
		for i, got := range w.services[2].ShareProgress(t.Context(), "group-0", asked) {
			if got.Err != nil || got.Lag != int64(asked[i].Partition) {
				t.Fatalf("result %d = %+v, want the lag %d", i, got, asked[i].Partition)
			}
		}
	})
}

func TestUnresponsiveNodeFailsOnlyItsOwnPartitions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const last = partitionCount - 1
		w.set(func() {
			w.addGroups(1)
			w.net.SetSilent(callnet.Link{1, 2})
			w.net.Lead(payments(last), 2, 1)
		})

		began := time.Now()
		got := w.services[2].ShareProgress(t.Context(), "group-0", allPayments())
		if took := time.Since(began); took != progressTimeout || got[last].Err != nil || got[last].Lag != last {
			t.Errorf("after %v, the local partition's progress = %+v, want its lag after %v", took, got[last], progressTimeout)
		}
		if i := slices.IndexFunc(got, func(p share.LeaderProgress) bool { return p.Err == nil }); i != last {
			t.Errorf("progress of partition %d = %+v, want an error", i, got[i])
		}
	})
}

func TestProgressHasTheDelayedRecords(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() {
			w.replicas[0].groups = []share.Progress{{Group: "billing", Position: share.Position{ID: aState}, Delayed: 3}}
		})
		if got := w.services[2].ShareProgress(t.Context(), "billing", allPayments()[:1])[0]; got.Delayed != 3 || got.Err != nil {
			t.Errorf("progress = %+v, want 3 delayed records", got)
		}
	})
}

func TestExportsInFlightFitThePeerQueue(t *testing.T) {
	for limit, want := range map[int64]int{0: 16, 768 << 20: 16, 256 << 20: 5, 32 << 20: 1} {
		if got := exportCalls(memlimit.Plan{Limit: limit}); got != want {
			t.Errorf("with a memory limit of %d MiB: %d calls, want %d", limit>>20, got, want)
		}
	}
}
