package sharecalls

import (
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// addGroups gives every partition groups that have moved from offset 0 to 1 since their last report.
func (w *world) addGroups(groups int) {
	for i := range w.replicas {
		for g := range groups {
			p := share.Progress{Group: fmt.Sprint("group-", g), Position: share.Position{ID: aState, Start: 1}, Lag: int64(i)}
			w.replicas[i].groups = append(w.replicas[i].groups, p)
			w.positions[stored{p.Group, int32(i)}] = share.Position{ID: aState}
		}
	}
}

// The reports are more than one coordinator admits at once, and it takes a second for each.
func TestThousandsOfReportsGetThroughBesideJoins(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const groups = 6
		w.set(func() {
			w.addGroups(groups)
			w.delay = time.Second
		})

		w.pass(reportInterval)
		for end := time.Now().Add(reportInterval - 2*time.Second); time.Now().Before(end); {
			if got := w.join(); got.err != nil || got.took != time.Second {
				t.Fatalf("join = %+v, want a success without a wait", got)
			}
		}

		w.set(func() {
			if w.reports != groups*partitionCount || w.log.Len() > 0 {
				t.Errorf("%d reports in one interval, want %d; log:\n%s", w.reports, groups*partitionCount, &w.log)
			}
		})
	})
}

func TestOnlyLeadersWithShareGroupsMakeCalls(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() {
			w.replicas[1].groups = []share.Progress{{Group: "billing"}}
			w.replicas[1].status.Ready = false
		})
		w.pass(3 * reportInterval)
		if len(w.net.Sent()) > 0 {
			t.Errorf("%d messages were sent", len(w.net.Sent()))
		}

		w.set(func() { w.replicas[1].status.Ready = true })
		w.pass(2 * reportInterval)
		if w.reports != 2 {
			t.Errorf("%d reports in two intervals, want 2", w.reports)
		}
	})
}
