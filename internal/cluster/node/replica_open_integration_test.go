//go:build integration

package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moves"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A partition keeps its records and producer state through every kind of move. A replica that
// returns to a node has a higher ID, also after a restart.
func TestPartitionFollowsItsPlacement(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1}, func(t *testing.T, m *nodetest.MovingPartition) {
		first := m.Placement().Wanted[0]
		want, _ := nodetest.ReadAll(t, m.Node(1), m.Topic())
		for _, nodes := range [][]int32{{2}, {2, 3, 1}, {3, 1}, {2, 3}, {1}} {
			m.MoveTo(nodes...)
			m.Write()
			awaitPlaced(m, nodes...)
		}
		m.StopAll()
		m.StartAll()
		awaitPlaced(m, 1)
		if last := m.Placement().Wanted[0]; last <= first {
			t.Errorf("replica ID after the return = %x, want more than %x", last, first)
		}
		if got, offsets := nodetest.ReadAll(t, m.Node(1), m.Topic()); !bytes.HasPrefix(got, want) || len(offsets) != int(m.Written) {
			t.Errorf("%d batches after the moves, want %d that start with the first one", len(offsets), m.Written)
		}
	})
}

// Leader balancing and a shutdown both cover a replica that has moved in.
func TestMovedReplicaGetsAndGivesUpLeadership(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.MoveTo(2, 1, 3)
		awaitPlaced(m, 2, 1, 3)
		topic := m.Topic()
		nodetest.Eventually(t, "the preferred replica leads", func() bool { return m.Leader(topic, 0) == 2 })
		awaitPlaced(m, 2, 1, 3)
		if m.Node(2).Drain(t.Context()); leading(m.Node(2), topic) > 0 {
			t.Error("the drained node still leads")
		}
	})
}

// Files stay while their replica is unwanted but still a member.
func TestReplicaIsKeptUntilItsTombstone(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1}, func(t *testing.T, m *nodetest.MovingPartition) {
		first := m.Placement().Wanted[0]
		m.Stop(3)
		m.MoveTo(3)
		nodetest.Advance(10 * time.Second)
		m.Stop(1)
		m.Restart(1)
		m.Write()
		if moving := m.Node(1).Stats().Reassigning; moving != 1 {
			t.Errorf("reassigning partitions = %d, want 1", moving)
		}
		m.MoveTo()
		awaitPlaced(m, 1)
		m.Restart(3)
		awaitPlaced(m, 1)
		if id := m.Placement().Wanted[0]; id != first {
			t.Errorf("replica ID after the cancellation = %x, want %x", id, first)
		}
	})
}

// A node that catches up from a metadata snapshot never sees the move, only that its replica is
// gone.
func TestTombstoneArrivesInMetadataSnapshot(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.Configure = func(cfg *node.Config) { cfg.Settings.SegmentEntries = 16 }
		m.StopAll()
		m.StartAll()
		m.Stop(3)
		m.MoveTo(1, 2)
		awaitPlaced(m, 1, 2)
		for topic, i := m.Topic(), 0; i < 60; i++ {
			if err := m.Node(1).AlterTopic(t.Context(), topic, set(map[string]string{"retention.ms": fmt.Sprint(1<<30 + i)})); err != nil {
				t.Fatal(err)
			}
		}
		m.StopAll() // the leader would keep the log for node 3
		m.MustRestart(1, 2)
		var installed atomic.Bool
		m.SetDisk(3, errfs.Wrap(m.Disk(3), nodetest.OnOp(func(op errfs.Op) {
			if strings.Contains(op.Path, ".arrived") {
				installed.Store(true)
			}
		})))
		m.Restart(3)
		if awaitPlaced(m, 1, 2); !installed.Load() {
			t.Error("the node caught up without a snapshot")
		}
		m.Stop(3)
		if found, err := offline.Inspect(nodetest.OfflineEnv(m.Disk(3), 0), nodetest.Config.Dir); err != nil || len(found.Groups) != 1 || len(found.Warnings) > 0 {
			t.Errorf("inspection = %+v, %v, want only the metadata group", found, err)
		}
	})
}

// An emptied disk opens none of its node's earlier replicas, and reports the missing redundancy
// while its new one cannot vote.
func TestReplacedDiskGetsNewReplicas(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		old, _ := m.Placement().On(3)
		m.Stop(3)
		nodetest.Advance(10 * time.Second)
		creating := make(chan struct{})
		m.SetDisk(3, errfs.Wrap(memfs.New(), nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpMkdirAll && strings.Contains(op.Path, datadir.GroupName(m.Group)) {
				<-creating
			}
		})))
		m.Restart(3)
		nodetest.Advance(3 * time.Second)
		n := m.Node(3)
		if reason := n.MissingRedundancy(); !strings.HasSuffix(reason, "in 1 partition") {
			t.Errorf("missing redundancy = %q, want 1 partition", reason)
		}
		m.Write()
		close(creating)
		awaitPlaced(m, 1, 2, 3)
		nodetest.Eventually(t, "redundancy", func() bool { return n.MissingRedundancy() == "" })
		if id := n.Parts().LocalReplicas.ReplicaID(m.ID); id <= old || n.Parts().Dir.MetadataReplica() <= old {
			t.Errorf("replica IDs %x and %x, want more than %x", id, n.Parts().Dir.MetadataReplica(), old)
		}
	})
}

// Partitions move to a node that is only a learner of the metadata group, and on from there. They
// share their reports, and do not wait for a partition that has lost its majority.
func TestManyPartitionsMoveAtOnce(t *testing.T) {
	t.Parallel()
	const count = 40
	nodetest.WithMovingPartition(t, []int32{1, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.MustStartAt(4, "node4:9192", m.Address(1))
		topic := m.Create(1, node.NewTopic{Name: "many", Assignment: slices.Repeat([][]int32{{1}}, count)})
		defer m.Net.Hold(m.Address(3), m.Address(1))()
		m.MoveTo(1, 2)
		for _, target := range []int32{4, 2} {
			n, command := m.Current(), &metadata.Reassign{}
			topic, _ = n.Topics().ByID(topic.ID)
			for i, p := range topic.Partitions {
				id := metadata.PartitionID{Topic: topic.ID, Partition: int32(i)}
				command.Moves = append(command.Moves, metadata.Move{PartitionID: id, Revision: p.Placement().Revision, Nodes: []int32{target}})
			}
			before := n.Metadata().Applied()
			if result, err := n.Metadata().Propose(t.Context(), command); err != nil || result.Rejected != nil {
				t.Fatal(err, result.Rejected)
			}
			took := nodetest.Eventually(t, "all have moved", func() bool {
				topic, _ = n.Topics().ByID(topic.ID)
				return !slices.ContainsFunc(topic.Partitions, func(p metadata.Partition) bool { return !p.Settled() })
			})
			if entries := n.Metadata().Applied() - before; took >= moves.StepTimeout || entries >= count {
				t.Errorf("the moves to node %d took %v and %d metadata entries", target, took, entries)
			}
			nodetest.Eventually(t, "the new node leads", func() bool {
				return leading(m.Node(target), topic) == count
			})
		}
	})
}

// Metadata that has lost changes may want a replica whose votes this disk no longer has.
func TestOldReplicaIDsAreNeverOpened(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1}, func(t *testing.T, m *nodetest.MovingPartition) {
		n, topic, old := m.Node(1), m.Topic(), m.Placement().Wanted[0]
		replaced := localreplicas.New(1, metadata.IncarnationOf(old)+1, localreplicas.NewLimit(1), nil)
		replaced.Add(topic, nil)
		for slot := range replaced.Slots() {
			t.Errorf("a disk that was admitted later is to run a replica of partition %d", slot.Index())
		}
		for _, node := range []int32{2, 1} {
			m.MoveTo(node)
			awaitPlaced(m, node)
			cfg := n.Parts().Dir.PartitionConfig(topic, 0)
			cfg.Identity.Replica = old
			if _, err := n.OpenGroup(cfg, n.Env.Logger); !errors.Is(err, datadir.ErrCorrupt) {
				t.Errorf("opening the first replica after a move to node %d: %v, want ErrCorrupt", node, err)
			}
		}
	})
}

// crashDuring cuts the power of node 3 before each change that it makes to the partition's
// directories, each time in a new cluster. After the restart the partition must settle on nodes.
func crashDuring(t *testing.T, change func(*nodetest.MovingPartition), nodes ...int32) {
	t.Parallel()
	for at, crashed := 1, true; crashed; at += nodetest.CrashStride {
		nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
			m.Stop(3)
			var mu sync.Mutex
			var image *memfs.FS
			mem, left := m.Disk(3).(*memfs.FS), -1
			m.SetDisk(3, errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
				changes := slices.Contains([]errfs.Kind{errfs.OpMkdirAll, errfs.OpRename, errfs.OpRemove, errfs.OpSyncDir}, op.Kind)
				mu.Lock()
				defer mu.Unlock()
				if !changes || !strings.Contains(op.Path, nodetest.GroupsName) {
					return
				}
				if left--; left == 0 {
					m.Net.Isolate(m.Address(3))
					image = mem.CrashClone(50, rand.New(rand.NewPCG(1, uint64(at))))
				}
			})))
			m.Restart(3)
			awaitPlaced(m, 1, 2, 3)
			old := m.Node(3).Parts().LocalReplicas.ReplicaID(m.ID)
			mu.Lock()
			left = at
			mu.Unlock()
			change(m)
			nodetest.Advance(3 * time.Second)
			mu.Lock()
			crashed, left = image != nil, -1
			mu.Unlock()
			if crashed {
				m.Stop(3)
				m.SetDisk(3, image)
				m.Reboot(3)
				m.Restart(3)
			} else if at < 5 {
				t.Errorf("only %d operations", at-1)
			}
			awaitPlaced(m, nodes...)
			if recorded, _ := m.Node(3).Parts().Dir.State.Group(m.Group); recorded.Live && recorded.Replica <= old || recorded.Replica < old {
				t.Errorf("crash at operation %d: the state file has %+v after replica %x", at, recorded, old)
			}
		})
	}
}

func TestCrashWhileReplicaIsRemoved(t *testing.T) {
	crashDuring(t, func(m *nodetest.MovingPartition) { m.MoveTo(1, 2) }, 1, 2)
}

func TestCrashWhileReplicaIsRebuilt(t *testing.T) {
	crashDuring(t, func(m *nodetest.MovingPartition) { m.Node(3).RequestRebuild(m.ID, errors.New("test")) }, 1, 2, 3)
}
