//go:build integration || race

package node_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

var (
	syncs     = []errfs.Kind{errfs.OpSyncData, errfs.OpSyncDir}
	blackHole = memnet.Fault{MTU: 600} // a status report fits, as it does in any real MTU
)

// A node whose disk alone is bad loses its leaderships, including the metadata group's, and gets
// them back only when the disk works again.
func TestBadDiskLosesLeadershipUntilHealed(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]errfs.Fault{
		"hung":     {Kinds: syncs, Hang: true},
		"crawling": {Kinds: syncs, Delay: 2050 * time.Millisecond}, // 20 ticks or more, wherever it starts
	} {
		t.Run(name, func(t *testing.T) {
			runWorkload(t, 6, nil, func(t *testing.T, w *workload) {
				bad, good, _ := w.Roles()
				w.produce(10, 500*time.Millisecond)
				w.faultsOf(bad).Set(fault)
				nodetest.Advance(3 * time.Second)
				if n := leading(w.Node(bad), w.topic); n != 0 {
					t.Fatalf("the node still leads %d partitions after 3 s", n)
				}
				w.changeMetadata(good, 8*time.Second)
				if n := w.electionsDuring(25 * time.Second); n != 0 {
					t.Errorf("%d more elections, want none", n)
				}
				w.awaitProgress(time.Second)
				stats := w.Node(bad).Stats()
				if stats.DiskResignations != 3 || stats.LinkResignations != 0 || stats.FlushDelay < 2*time.Second {
					t.Errorf("stats = %+v, want 3 resignations because of the disk and a delay of 2 s or more", stats)
				}
				if w.Log(bad).Lines("giving up leadership") == 0 {
					t.Errorf("nothing logged:\n%s", w.Log(bad).String())
				}
				w.heal()
				w.awaitBalance()
			})
		})
	}
}
