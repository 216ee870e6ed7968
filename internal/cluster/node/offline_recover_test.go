package node

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// launchFounder starts node i in the background. The test must call stop, or pass the node to set.
func (c *testCluster) launchFounder(i int) *starting {
	return c.launch(c.fs[i], Config{PeerAddress: c.founders[i], Founders: c.founders})
}

func (c *testCluster) mustRecoverMetadata(i int, lost ...int32) {
	c.t.Helper()
	if _, err := c.recoverMetadata(i, lost...); err != nil {
		c.t.Fatal(err)
	}
}

// wantOneMetadataGroup checks that nodes 1 and 2 follow the recovery of the given node, and issue
// different producer IDs.
func (m *movingPartition) wantOneMetadataGroup(recovered int32) {
	m.t.Helper()
	var ids []batch.ProducerID
	for _, n := range m.nodes[:2] {
		if quorum, _ := n.Topics().Placement(metadata.MetadataGroup); quorum.Forced.Replica.Node() != recovered {
			m.t.Errorf("node %d follows the recovery of replica %x, want node %d", n.NodeID(), quorum.Forced.Replica, recovered)
		}
		ids = append(ids, producerID(m.t, n))
	}
	if ids[0] == ids[1] {
		m.t.Fatalf("both nodes have issued producer ID %x", ids[0])
	}
	m.recoverOn(0, "", 3, 4, 5)
	m.write()
}

// The offline step is executed on both survivors. Whichever starts first, only the one with the
// newer metadata, or else the lower ID, carries it out, and neither serves before they have met.
func TestRecoveryOnTwoSurvivorsLeavesOneMetadataGroup(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		first       int
		secondNewer bool
	}{{0, false}, {1, false}, {0, true}} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			withFiveNodes(t, []int32{1, 2, 3}, func(m *movingPartition) {
				winner := int32(1)
				if tc.secondNewer {
					m.stop(0)
					m.create(1, NewTopic{Name: "later", Assignment: [][]int32{{2}}})
					winner = 2
				}
				advance(time.Second)
				m.stopAll()
				m.mustRecoverMetadata(0, 3, 4, 5)
				m.mustRecoverMetadata(1, 3, 4, 5)
				first := m.launchFounder(tc.first)
				if first.endsWithin(20 * time.Second) {
					m.t.Errorf("node %d has started without the other survivor: %v", tc.first+1, first.err)
				}
				m.restart(1 - tc.first)
				m.set(tc.first, first.wantNode(int32(tc.first)+1))
				m.wantOneMetadataGroup(winner)
			})
		})
	}
}

// A survivor that has let another node's recovery pass is recovered itself before it has followed.
func TestLateRecoveryOfSecondSurvivorIsCanceled(t *testing.T) {
	t.Parallel()
	withFiveNodes(t, []int32{1, 2, 3}, func(m *movingPartition) {
		m.stopAll()
		m.forceMetadata(1, 3, 4, 5)
		m.mustRecoverMetadata(0, 3, 4, 5)
		m.mustRestart(0, 1)
		m.wantOneMetadataGroup(2)
	})
}

// The disk fills up at each write of a start in turn, until one comes after the order was carried
// out.
func TestRecoveryOrderWaitsForSpaceAtEveryStep(t *testing.T) {
	t.Parallel()
	withFiveNodes(t, []int32{1, 2, 3}, func(m *movingPartition) {
		advance(time.Second)
		m.stopAll()
		m.mustRecoverMetadata(0, 3, 4, 5)
		ordered, other, written := m.fs[0].(*memfs.FS), m.fs[1].(*memfs.FS), m.written
		for i, pending := int64(0), true; pending; i++ {
			disk := fillsUpAfter(i)
			m.fs[0], m.fs[1], m.written = errfs.Wrap(ordered.KillClone(), disk), other.KillClone(), written
			started := m.startUnlessCorrupt(0, 1)
			advance(time.Until(disk.until) - time.Millisecond)
			names, _ := m.fs[0].List(config.Dir)
			pending = slices.Contains(names, orderName)
			if started(); m.nodes[0] == nil || !disk.wasFull() {
				m.t.Fatalf("full after %d operations: node 1 has not waited for space", i)
			}
			advance(3 * diskspace.MinFullDuration)
			m.wantOneMetadataGroup(1)
			m.stopAll()
		}
	})
}

// forceMetadata makes stopped node i the only metadata voter without asking the other survivors, as
// release 0.2.0 does.
func (c *testCluster) forceMetadata(i int, lost ...int32) {
	c.t.Helper()
	dir := replayedDir(c.t, c.fs[i], c.boots[i])
	mustSucceed(c.t, dir.ReadIdentity())
	end, err := raftlog.ReadEnd(dir.MetadataConfig())
	mustSucceed(c.t, err)
	mustSucceed(c.t, dir.ResetMetadata(datadir.LogEnd{Term: end.Term, Index: end.Index}, lost))
	mustSucceed(c.t, dir.Close())
}

// A recovery of the wrong survivor, or of one whose lost nodes return, changes nothing. One that
// waits for a dead survivor can be repeated with that node as lost.
func TestRecoveryOrderIsCanceledOrReplaced(t *testing.T) {
	t.Parallel()
	withFiveNodes(t, []int32{1, 2, 3}, func(m *movingPartition) {
		m.stopAll()
		m.mustRecoverMetadata(0, 3, 4, 5)
		m.mustRestart(0, 2, 3)
		m.mustRestart(1, 4)

		m.stop(0)
		m.create(1, NewTopic{Name: "later", Assignment: [][]int32{{2}}})
		m.stopAll()
		m.mustRecoverMetadata(0, 3, 4, 5)
		older, newer := m.launchFounder(0), m.launchFounder(1)
		defer older.stop()
		older.wantWaiting("majority")
		newer.stop()
		older.stop()

		m.mustRecoverMetadata(1, 3, 4, 5)
		alone := m.launchFounder(1)
		defer alone.stop()
		alone.wantWaiting("oncemq cluster recover --data " + config.Dir + " --lost 1,3,4,5 --execute")
		alone.stop()
		m.mustRecoverMetadata(1, 1, 3, 4, 5)
		m.restart(1)
		m.awaitTopic(1, "later")
	})
}

// A topic is created with replicas on lost nodes, during a recovery or between two. Those replicas
// are voters of its initial snapshot, and must not elect an empty log when their nodes return.
func TestRecoveryReusesNoReplicaID(t *testing.T) {
	t.Parallel()
	for _, finished := range []bool{false, true} {
		withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
			m.stopAll()
			m.mustRecoverMetadata(0, 2, 3)
			m.restart(0)
			lost := []int32{2, 3}
			if finished {
				m.recoverOn(0, "payments forced on 1 from 1", lost...)
				lost = nil
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := m.nodes[0].CreateTopic(ctx, NewTopic{Name: "late", Assignment: [][]int32{{1, 2, 3}}}, false); err == nil {
				t.Fatal("a topic without a majority has a leader")
			}
			topic := m.awaitTopic(0, "late")
			m.id, m.written, m.producer = metadata.PartitionID{Topic: topic.ID}, 0, producerID(t, m.nodes[0])
			if _, err := adminOf(m.nodes[0]).Recover(t.Context(), lose(lost...)); err != nil {
				t.Fatal(err)
			}
			m.write()
			p := m.placement()
			for _, id := range p.Wanted[1:] {
				if slices.Contains(p.Initial, id) {
					t.Errorf("replica %x is wanted again after the partition went on without it", id)
				}
			}
			m.fs[1], m.fs[2] = memfs.New(), memfs.New()
			m.mustRestart(1, 2)
			m.stop(0)
			advance(5 * time.Second)
			m.restart(0)
			m.write()
		})
	}
}

// Node 1 is dead. Node 2 has lost two committed entries, and node 3 has only the first of them.
func TestSurvivorThatLostMetadataRefersRecoveryToNewerOne(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.net.Isolate(m.founders[1])
		m.createOn("later", nil, 0)
		advance(time.Second)
		end, _ := datadir.EndOfLog(m.nodes[2].metadata.Segments())
		m.kill(0)
		m.nodes[1].metadata.Receive(&pb.Message{ // as if node 2 had acknowledged both
			Type: pb.MsgHeartbeat.Enum(), From: new(uint64(replicaOn(1))), To: new(uint64(replicaOn(2))),
			Term: new(uint64(end.Term)), Commit: new(uint64(end.Index + 1)),
		})
		advance(time.Second)
		m.stopAll()
		m.net.Reconnect(m.founders[1])
		_, err := m.recoverMetadata(2, 1)
		wantErrorText(t, err, metadata.ErrCannotRecover, "run this command there first")

		m.mustRecoverMetadata(1, 1)
		second, third := m.launchFounder(1), m.launchFounder(2)
		advance(15 * time.Second)
		second.stop()
		third.stop()
		m.mustRecoverMetadata(2, 1)
		m.mustRestart(1, 2)
		m.awaitTopic(1, "later")
	})
}
