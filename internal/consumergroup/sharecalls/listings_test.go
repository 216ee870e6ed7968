package sharecalls

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/testutil/callnet"
)

// wantLags compares the series of a node, each as GROUP/PARTITION=LAG, and the number of unlisted ones.
func (w *world) wantLags(node int32, limit int, want string, unlisted int64) {
	w.t.Helper()
	stats := w.services[node].Stats(w.t.Context(), limit)

	var rows []string
	for _, p := range stats.Partitions {
		rows = append(rows, fmt.Sprintf("%s/%d=%d", p.Group, p.Partition, p.Lag))
	}
	if got := strings.Join(rows, " "); got != want || stats.Unlisted != unlisted {
		w.t.Errorf("node %d has %q and %d unlisted, want %q and %d", node, got, stats.Unlisted, want, unlisted)
	}
}

// addListedGroups gives two partitions ten records. Partition 0 has the states of the groups active and
// reset, and node 2 leads partition 1.
func (w *world) addListedGroups() {
	w.replicas[0].status.HighWatermark, w.replicas[1].status.HighWatermark = 10, 10
	w.net.Lead(payments(1), 2, 1)
	w.replicas[0].groups = []share.Progress{
		{Group: "active", Position: share.Position{ID: aState, Start: 8}, Lag: 1},
		{Group: "reset", Position: share.Position{ID: aState, Start: 10}},
	}
	w.positions = map[stored]share.Position{
		{"active", 0}: {ID: aState}, {"reset", 0}: {ID: share.StateID{8}, Start: 4}, {"parked", 0}: {ID: aState, Start: 7}, {"parked", 1}: {},
	}
}

func TestLeaderReportsTheGroupsOfWhichItHasNoState(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(w.addListedGroups)
		w.wantLags(1, 10, "active/0=1 reset/0=6 parked/0=3", 0)
		w.wantLags(2, 10, "parked/1=10", 0)
		w.wantLags(1, 2, "active/0=1 reset/0=6", 1)

		w.set(func() {
			w.net.Lead(payments(1), 1, 1)
			delete(w.positions, stored{"parked", 0})
		})
		w.wantLags(1, 10, "active/0=1 reset/0=6 parked/1=10", 0)
		w.wantLags(2, 10, "", 0)
	})
}

func TestLagOutlastsTheCoordinator(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(w.addListedGroups)
		w.stats(10)

		// The partition's state may be newer than a listing from an earlier scrape.
		w.set(func() {
			w.net.SetSilent(callnet.Link{1, 2})
			w.replicas[0].status.HighWatermark = 12
		})
		began := time.Now()
		w.wantLags(1, 10, "active/0=1 reset/0=0 parked/0=5", 0)
		if took := time.Since(began); took != listingTimeout {
			t.Errorf("the scrape took %v, want %v", took, listingTimeout)
		}
	})
}

func TestScrapeAllocatesNothingForThePairsBeyondItsLimit(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const groups, limit = 10_000, 10
		var l share.Listing
		for i := range groups {
			l.Readers = append(l.Readers, share.Reader{Group: fmt.Sprint(i), Topic: paymentsID, Partitions: []share.ReadPartition{{}, {Index: 1}}})
		}

		// The scrape reuses that listing, so no memory goes to a reply.
		w.set(func() { w.net.SetSilent(callnet.Link{1, 2}) })
		s := w.services[1]
		s.listings.latest = map[metadata.PartitionID]share.Listing{s.coordinators()[0]: l}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		stats := s.Stats(t.Context(), limit)
		runtime.ReadMemStats(&after)

		if bytes := after.TotalAlloc - before.TotalAlloc; len(stats.Partitions) != limit || stats.Unlisted != 2*groups-limit || bytes > 256<<10 {
			t.Errorf("%d rows and %d unlisted pairs took %d bytes", len(stats.Partitions), stats.Unlisted, bytes)
		}
	})
}
