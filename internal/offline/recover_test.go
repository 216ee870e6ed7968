//go:build integration

package offline_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// wantOneMetadataGroup checks that nodes 1 and 2 follow the recovery of the given node, and issue
// different producer IDs.
func wantOneMetadataGroup(m *nodetest.MovingPartition, recovered int32) {
	m.T.Helper()
	var ids []batch.ProducerID
	for _, n := range m.Nodes(1, 2) {
		if quorum, _ := n.Topics().Placement(metadata.MetadataGroup); quorum.Forced.Replica.Node() != recovered {
			m.T.Errorf("node %d follows the recovery of replica %x, want node %d", n.NodeID(), quorum.Forced.Replica, recovered)
		}
		ids = append(ids, nodetest.ProducerID(m.T, n))
	}
	if ids[0] == ids[1] {
		m.T.Fatalf("both nodes have issued producer ID %x", ids[0])
	}
	m.RecoverOn(1, "", 3, 4, 5)
	m.Write()
}

// The offline step is executed on both survivors. Whichever starts first, only the one with the
// newer metadata, or else the lower ID, carries it out, and neither serves before they have met.
func TestRecoveryOnTwoSurvivorsLeavesOneMetadataGroup(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		first       int32
		secondNewer bool
	}{{1, false}, {2, false}, {1, true}} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			nodetest.WithFiveNodes(t, []int32{1, 2, 3}, func(m *nodetest.MovingPartition) {
				winner := int32(1)
				if tc.secondNewer {
					m.Stop(1)
					m.Create(2, node.NewTopic{Name: "later", Assignment: [][]int32{{2}}})
					winner = 2
				}
				nodetest.Advance(time.Second)
				m.StopAll()
				m.MustRecoverMetadata(1, 3, 4, 5)
				m.MustRecoverMetadata(2, 3, 4, 5)
				first := m.LaunchFounder(tc.first)
				if first.EndsWithin(20 * time.Second) {
					m.T.Errorf("node %d has started without the other survivor: %v", tc.first, first.Err)
				}
				m.Restart(nodetest.ThirdNode(tc.first, 3))
				m.Set(tc.first, first.WantNode(tc.first))
				wantOneMetadataGroup(m, winner)
			})
		})
	}
}

// A survivor that has let another node's recovery pass is recovered itself before it has followed.
func TestLateRecoveryOfSecondSurvivorIsCanceled(t *testing.T) {
	t.Parallel()
	nodetest.WithFiveNodes(t, []int32{1, 2, 3}, func(m *nodetest.MovingPartition) {
		m.StopAll()
		m.ForceMetadata(2, 3, 4, 5)
		m.MustRecoverMetadata(1, 3, 4, 5)
		m.MustRestart(1, 2)
		wantOneMetadataGroup(m, 2)
	})
}

// The disk fills up at each write of a start in turn, until one comes after the order was carried
// out.
func TestRecoveryOrderWaitsForSpaceAtEveryStep(t *testing.T) {
	t.Parallel()
	nodetest.WithFiveNodes(t, []int32{1, 2, 3}, func(m *nodetest.MovingPartition) {
		nodetest.Advance(time.Second)
		m.StopAll()
		m.MustRecoverMetadata(1, 3, 4, 5)
		ordered, other, written := m.Disk(1).(*memfs.FS), m.Disk(2).(*memfs.FS), m.Written
		for i, pending := int64(0), true; pending; i++ {
			disk := nodetest.FillsUpAfter(i)
			m.SetDisk(1, errfs.Wrap(ordered.KillClone(), disk))
			m.SetDisk(2, other.KillClone())
			m.Written = written
			started := m.StartUnlessCorrupt(1, 2)
			nodetest.Advance(time.Until(disk.Until) - time.Millisecond)
			names, _ := m.Disk(1).List(nodetest.Config.Dir)
			pending = slices.Contains(names, nodetest.OrderName)
			if started(); m.Node(1) == nil || !disk.WasFull() {
				m.T.Fatalf("full after %d operations: node 1 has not waited for space", i)
			}
			nodetest.Advance(3 * diskspace.MinFullDuration)
			wantOneMetadataGroup(m, 1)
			m.StopAll()
		}
	})
}

// A recovery of the wrong survivor, or of one whose lost nodes return, changes nothing. One that
// waits for a dead survivor can be repeated with that node as lost.
func TestRecoveryOrderIsCanceledOrReplaced(t *testing.T) {
	t.Parallel()
	nodetest.WithFiveNodes(t, []int32{1, 2, 3}, func(m *nodetest.MovingPartition) {
		m.StopAll()
		m.MustRecoverMetadata(1, 3, 4, 5)
		m.MustRestart(1, 3, 4)
		m.MustRestart(2, 5)

		m.Stop(1)
		m.Create(2, node.NewTopic{Name: "later", Assignment: [][]int32{{2}}})
		m.StopAll()
		m.MustRecoverMetadata(1, 3, 4, 5)
		older, newer := m.LaunchFounder(1), m.LaunchFounder(2)
		defer older.Stop()
		older.WantWaiting("majority")
		newer.Stop()
		older.Stop()

		m.MustRecoverMetadata(2, 3, 4, 5)
		alone := m.LaunchFounder(2)
		defer alone.Stop()
		alone.WantWaiting("oncemq cluster recover --data " + nodetest.Config.Dir + " --lost 1,3,4,5 --execute")
		alone.Stop()
		m.MustRecoverMetadata(2, 1, 3, 4, 5)
		m.Restart(2)
		m.AwaitTopic(2, "later")
	})
}

// A topic is created with replicas on lost nodes, during a recovery or between two. Those replicas
// are voters of its initial snapshot, and must not elect an empty log when their nodes return.
func TestRecoveryReusesNoReplicaID(t *testing.T) {
	t.Parallel()
	for _, finished := range []bool{false, true} {
		nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
			m.StopAll()
			m.MustRecoverMetadata(1, 2, 3)
			m.Restart(1)
			lost := []int32{2, 3}
			if finished {
				m.RecoverOn(1, "payments forced on 1 from 1", lost...)
				lost = nil
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := m.Node(1).CreateTopic(ctx, node.NewTopic{Name: "late", Assignment: [][]int32{{1, 2, 3}}}, false); err == nil {
				t.Fatal("a topic without a majority has a leader")
			}
			topic := m.AwaitTopic(1, "late")
			m.ID, m.Written, m.Producer = metadata.PartitionID{Topic: topic.ID}, 0, nodetest.ProducerID(t, m.Node(1))
			if _, err := m.Node(1).Admin.Recover(t.Context(), nodetest.Lose(lost...)); err != nil {
				t.Fatal(err)
			}
			m.Write()
			p := m.Placement()
			for _, id := range p.Wanted[1:] {
				if slices.Contains(p.Initial, id) {
					t.Errorf("replica %x is assigned again after the partition went on without it", id)
				}
			}
			m.SetDisk(2, memfs.New())
			m.SetDisk(3, memfs.New())
			m.MustRestart(2, 3)
			m.Stop(1)
			nodetest.Advance(5 * time.Second)
			m.Restart(1)
			m.Write()
		})
	}
}
