//go:build integration

package node_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

var allLinks = [][2]int32{{1, 2}, {1, 3}, {2, 1}, {2, 3}, {3, 1}, {3, 2}}

// A fast candidate waits for the vote of the only other replica, whose disk crawls.
func TestElectionWaitsForSlowVoter(t *testing.T) {
	t.Parallel()
	runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
		w.faultsOf(3).Set(errfs.Fault{Kinds: syncs, Delay: 4 * time.Second})
		w.produce(10, 100*time.Millisecond)
		nodetest.Advance(5 * time.Second)
		w.Net.Isolate(w.Address(1))
		nodetest.Advance(metaclient.LeaseDuration + time.Second)
		w.awaitProgress(90 * time.Second)
	})
}

// One hung file moves only the leadership of its partition.
func TestHungFileMovesOnlyItsPartition(t *testing.T) {
	t.Parallel()
	for _, kinds := range [][]errfs.Kind{syncs, {errfs.OpWrite}} {
		runWorkload(t, 6, nil, func(t *testing.T, w *workload) {
			w.produce(10, 500*time.Millisecond)
			w.faultsOf(1).Set(errfs.Fault{Kinds: kinds, Path: w.dir(0), Hang: true})
			if n := w.electionsDuring(25 * time.Second); n != 1 || w.leaderOf(0) == 1 {
				t.Errorf("%v: %d elections and node %d leads, want one election of another node", kinds, n, w.leaderOf(0))
			}
			w.awaitProgress(time.Second)
		})
	}
}

// Faults that another leader would not cure move no leadership, or only a few times. Everything
// works again after them.
func TestLinkFaultsCauseNoElectionStorm(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		path      memnet.Fault
		links     [][2]int32
		batch     int
		minISR    string
		elections int64
	}{
		"black hole to one follower":      {blackHole, allLinks[:1], largeBatch, "2", 0},
		"black hole to the leader":        {blackHole, [][2]int32{{2, 1}, {3, 1}}, largeBatch, "2", 0},
		"black hole to a needed follower": {blackHole, allLinks[:1], largeBatch, "3", 0},
		"slow links, 20 s for each batch": {memnet.Fault{Rate: 10_000}, allLinks, 200_000, "2", 0},
		"black hole on all links":         {blackHole, allLinks, largeBatch, "2", 6},
	} {
		t.Run(name, func(t *testing.T) {
			runWorkload(t, 1, map[string]string{"min.insync.replicas": c.minISR}, func(t *testing.T, w *workload) {
				w.setPaths(c.path, c.links...)
				w.produce(c.batch, 500*time.Millisecond)
				if n := w.electionsDuring(45 * time.Second); n > c.elections {
					t.Errorf("%d elections, want at most %d", n, c.elections)
				}
				w.heal()
				w.awaitProgress(30 * time.Second)
				awaitInSync(w.Cluster, 2)
			})
		})
	}
}
