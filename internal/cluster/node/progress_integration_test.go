//go:build integration

package node_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

const largeBatch = 2000 // above blackHole.mtu

// dir returns a text that the paths of a partition's files contain.
func (w *workload) dir(partition int) string {
	return nodetest.GroupsName + "/" + datadir.GroupName(raftid.Group(w.topic.Partitions[partition].Group))
}

func (w *workload) slowAllDisks(delays ...time.Duration) {
	for i := range w.disks {
		w.disks[i].Set(errfs.Fault{Kinds: syncs, Delay: delays[i%len(delays)]})
	}
}

// With three partitions per flusher, a write waits 1.5 s on disks that take 500 ms. No leader
// changes, and the flushers stay busy.
func TestQueueingForFlushersMovesNoLeader(t *testing.T) {
	t.Parallel()
	const partitions, fsync, duration = 3 * node.FlusherCount, 500 * time.Millisecond, 6 * time.Second
	runWorkload(t, partitions, nil, func(t *testing.T, w *workload) {
		w.slowAllDisks(fsync)
		w.produce(10, time.Millisecond)
		elections, acked := w.electionsDuring(duration), int64(0)
		for i := range w.acked {
			acked += w.acked[i].Load()
		}
		if want := int64(node.FlusherCount*duration/fsync) * 8 / 10; elections != 0 || acked < want {
			t.Errorf("%d elections and %d batches, want none and at least %d", elections, acked, want)
		}
	})
}

// Disks that take 1 to 3 s, a different one being the slowest all the time, move no leader. When a
// node then fails, the others elect leaders although each vote outlasts the election timeout.
func TestVerySlowDisksKeepAndElectLeaders(t *testing.T) {
	t.Parallel()
	runWorkload(t, 6, nil, func(t *testing.T, w *workload) {
		delays := []time.Duration{time.Second, 2 * time.Second, 3 * time.Second}
		w.slowAllDisks(delays...)
		w.produce(10, 100*time.Millisecond)
		for range 4 {
			if n := w.electionsDuring(7 * time.Second); n != 0 {
				t.Fatalf("%d elections with fsyncs of %v, want none", n, delays)
			}
			rand.Shuffle(len(delays), func(i, j int) { delays[i], delays[j] = delays[j], delays[i] })
			w.slowAllDisks(delays...)
		}
		w.slowAllDisks(3 * time.Second)
		w.Net.Isolate(w.Address(int32(w.Node(1).Metadata().Leader())))
		nodetest.Advance(metaclient.LeaseDuration + time.Second)
		w.awaitProgress(40 * time.Second)
	})
}

// While all disks are slow, leader balancing waits for them to recover, but not forever.
func TestSlowDisksPostponeLeaderBalancing(t *testing.T) {
	t.Parallel()
	for _, recovers := range []bool{true, false} {
		runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
			w.slowAllDisks(400 * time.Millisecond)
			w.produce(10, 100*time.Millisecond)
			nodetest.Advance(2 * time.Second)
			if err := w.Node(1).Transfer(raftid.Group(w.topic.Partitions[0].Group), 2); err != nil {
				nodetest.Advance(2 * time.Second) // the votes can outlast the transfer's timeout
			}
			if nodetest.Advance(3 * leadership.RebalanceDelay); w.leaderOf(0) != 2 {
				t.Fatalf("leader = node %d while the disks are slow, want 2", w.leaderOf(0))
			}
			wait := (leadership.PostponementsMax + 1) * leadership.RebalanceDelay
			if recovers {
				w.heal()
				wait = 2 * leadership.RebalanceDelay
			}
			if nodetest.Advance(wait); w.leaderOf(0) != 1 {
				t.Errorf("disks recover: %v; leader = node %d after %v, want 1", recovers, w.leaderOf(0), wait)
			}
		})
	}
}

// When hung files hold all flushers, the partitions that queue behind them move too.
func TestStuckFlushersMoveAllLeadership(t *testing.T) {
	t.Parallel()
	runWorkload(t, node.FlusherCount+3, nil, func(t *testing.T, w *workload) {
		var faults []errfs.Fault
		for i := 3; i < len(w.acked); i++ {
			faults = append(faults, errfs.Fault{Kinds: syncs, Path: w.dir(i), Hang: true})
		}
		w.faultsOf(1).Set(faults...)
		w.produce(10, 500*time.Millisecond)
		nodetest.Advance(time.Second)
		w.awaitProgress(4 * time.Second)
	})
}

// A hung state file stops the replicas that must record a term, however many they are, but not the
// leaders on that node.
func TestHungStateFileStopsOnlyVotes(t *testing.T) {
	t.Parallel()
	for _, kind := range []errfs.Kind{errfs.OpSyncData, errfs.OpWrite} {
		t.Run(string(kind), func(t *testing.T) { testHungStateFile(t, kind) })
	}
}

func testHungStateFile(t *testing.T, kind errfs.Kind) {
	runWorkload(t, 2*node.FlusherCount, nil, func(t *testing.T, w *workload) {
		w.produce(10, 500*time.Millisecond)
		w.faultsOf(1).Set(errfs.Fault{Kinds: []errfs.Kind{kind}, Path: "state-", Hang: true})
		led := leading(w.Node(1), w.topic)
		for i := range w.acked {
			if from := nodetest.NthNode(i, 3); from != 1 {
				p, _ := w.Node(from).Partition(w.topic.ID, int32(i))
				<-p.TransferLeadership(replicaOn(nodetest.ThirdNode(1, from)))
			}
		}
		nodetest.Advance(2 * time.Second)
		p, _ := w.Node(w.leaderOf(1)).Partition(w.topic.ID, 1)
		p.TransferLeadership(replicaOn(1))
		w.awaitProgress(2 * time.Second)
		if now := leading(w.Node(1), w.topic); now != led {
			t.Errorf("the node leads %d partitions, want %d as before", now, led)
		}
	})
}

// A leader whose large packets reach no follower is replaced. Each time the balancer returns
// leadership to it, it stays away for longer.
func TestBlackHoleMovesLeadershipAndBacksOff(t *testing.T) {
	t.Parallel()
	runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
		w.setPaths(blackHole, [2]int32{1, 2}, [2]int32{1, 3})
		w.produce(largeBatch, 500*time.Millisecond)
		w.awaitProgress(6 * time.Second)
		if n := w.electionsDuring(12 * time.Second); n != 0 {
			t.Errorf("%d elections during the first backoff, want none", n)
		}
		if n := w.electionsDuring(60 * time.Second); n != 2 || w.leaderOf(0) == 1 {
			t.Errorf("%d elections in the next minute and node %d leads, want one return and one resignation", n, w.leaderOf(0))
		}
		if stats := w.Node(1).Stats(); stats.LinkResignations != 2 || stats.DiskResignations != 0 || stats.StalledConnections < 2 {
			t.Errorf("stats = %+v, want 2 resignations because of the link and its stalled connections", stats)
		}
		w.heal()
		w.awaitBalance()
		awaitInSync(w.Cluster, 2)
		w.awaitProgress(time.Second)
	})
}

func TestBlackHoleMovesMetadataLeadership(t *testing.T) {
	t.Parallel()
	runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
		leader, follower, third := w.Roles()
		w.setPaths(blackHole, [2]int32{leader, follower}, [2]int32{leader, third})
		w.changeMetadata(follower, 10*time.Second)
		if n := w.Node(leader).Stats().LinkResignations; n != 1 {
			t.Errorf("%d resignations, want 1", n)
		}
	})
}

// A node that shuts down hands its leadership even to a replica that is backing off.
func TestDrainOverridesBackoff(t *testing.T) {
	t.Parallel()
	runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
		w.produce(10, 100*time.Millisecond)
		w.faultsOf(1).Set(errfs.Fault{Path: w.dir(0), Hang: true})
		nodetest.Advance(2 * time.Second)
		w.heal()
		nodetest.Advance(2 * time.Second)
		successor := w.leaderOf(0)
		leader := w.Node(successor)
		w.Net.Isolate(w.Address(nodetest.ThirdNode(1, successor))) // only node 1 is left to take over
		nodetest.Advance(3 * time.Second)
		began := time.Now()
		leader.Drain(t.Context())
		if took := time.Since(began); took > 2*time.Second || leading(leader, w.topic) != 0 {
			t.Errorf("Drain took %v and left %d leaderships, want at most 2 s and none", took, leading(leader, w.topic))
		}
	})
}

// Disks and links take no virtual time, so a write that is late has waited for a timer. Each such
// wait would add to the produce latency of a real move.
func TestMovesMakeNoWriteWaitForTimer(t *testing.T) {
	t.Parallel()
	const pause = 10 * time.Millisecond
	runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
		w.produce(100, pause)
		id := metadata.PartitionID{Topic: w.topic.ID}
		placement := func() metadata.Placement {
			p, _ := w.Node(1).Topics().Placement(id)
			return p
		}
		// The leader leaves, is exchanged, stays while a follower is exchanged, and stays alone.
		for _, nodes := range [][]int32{{2, 3}, {1}, {2, 3}, {2, 1}, {2}, {1, 2, 3}} {
			move := metadata.Move{PartitionID: id, Revision: placement().Revision, Nodes: nodes}
			if err := w.Node(1).Admin.Reassign(t.Context(), []metadata.Move{move}); err != nil {
				t.Fatal(err)
			}
			acked, ackedAt := w.acked[0].Load(), time.Now()
			var longest time.Duration
			nodetest.Eventually(t, "the end of the move", func() bool {
				if now := w.acked[0].Load(); now != acked {
					acked, ackedAt = now, time.Now()
				}
				longest = max(longest, time.Since(ackedAt))
				return placement().Settled()
			})
			if longest > 5*pause {
				t.Errorf("the move to nodes %v acknowledged nothing for %v, with a write every %v", nodes, longest, pause)
			}
		}
	})
}
