//go:build integration

package admin_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Two of three disks are lost, with a batch, a topic and a producer ID block that only they have.
func TestRecoverFromTwoLostDisks(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{2, 3, 1}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.Create(2, node.NewTopic{Name: "solo", Assignment: [][]int32{{3}}})
		m.AwaitTopic(1, "solo")
		m.Write()
		nodetest.Eventually(t, "node 1 has both batches", func() bool {
			p, ok := m.Node(1).Partition(m.ID.Topic, 0)
			return ok && p.Status().HighWatermark == 2
		})
		m.Stop(1)
		m.Write()
		_, err := m.RecoverMetadata(1, 2, 3)
		nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "node 2 is running")
		forgotten := m.Create(2, node.NewTopic{Name: "forgotten", Assignment: [][]int32{{2}}})
		m.Stop(2)
		m.Restart(2)
		lostID := nodetest.ProducerID(t, m.Node(2))
		m.StopAll()
		oldDisk := m.Disk(2)

		_, err = m.RecoverMetadata(1, 2)
		nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "keeps its majority")
		_, err = m.RecoverMetadata(1, 1, 2)
		nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "use a surviving node")
		_, err = m.RecoverMetadata(1, 2, 9)
		nodetest.WantErrorText(t, err, metadata.ErrUnknownNode, "9")
		if plan, err := m.RecoverMetadata(1, 2, 3); err != nil || plan.Topics != 2 || len(plan.Others) != 0 {
			t.Fatalf("RecoverMetadata = %+v, %v, want two topics and no other node", plan, err)
		}
		m.Restart(1)
		if id := nodetest.ProducerID(t, m.Node(1)); id <= lostID {
			t.Errorf("producer ID %x is not above the lost %x", id, lostID)
		}
		early := m.Launch(memfs.New(), node.Config{PeerAddress: m.Address(3), Founders: m.Founders()})
		early.WantWaiting("recovery of node 3 has not finished")
		early.Stop()

		m.RecoverOn(1, "solo empty on 1 from 0; payments forced on 1 from 2", 2)
		m.Written = 2
		m.Write()
		m.Leader(m.AwaitTopic(1, "solo"), 0)
		m.RecoverOn(1, "", 2, 3)
		if next := m.Create(1, nodetest.NewTopic("next", 1, 1)); next.Partitions[0].Group <= forgotten.Partitions[0].Group ||
			m.Node(1).Topics().GroupDeleted(forgotten.Partitions[0].Group) {
			t.Errorf("the lost Raft group %d is reused or counts as deleted", forgotten.Partitions[0].Group)
		}
		m.Launch(oldDisk, node.Config{PeerAddress: m.Address(2), Founders: m.Founders()}).WantError(node.ErrRejected, "replaced")

		m.ReturnEmpty(2, 3)
		if p := m.AwaitTopic(1, "solo").Partitions[0]; !slices.Equal(p.Replicas, []int32{3}) {
			t.Errorf("solo is on nodes %v, want it back on node 3", p.Replicas)
		}
		_, err = m.Node(1).Admin.Recover(t.Context(), nodetest.Lose(2, 3))
		nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "node 2 is connected")
		m.Stop(1)
		m.Write()
	})
}

// A node gets a new disk and stops again while the operator reads the plan for its old one.
func TestRecoverSparesDiskThatIsNewerThanThePlan(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		admin := m.Node(1).Admin
		stopAndPlan := func() adminapi.RecoverArguments {
			m.Stop(3)
			var plan adminapi.Recovery
			nodetest.Eventually(t, "a plan without node 3", func() bool {
				var err error
				plan, err = admin.PlanRecovery(t.Context(), nodetest.Lose(3))
				return err == nil
			})
			return adminapi.RecoverArguments{Lost: plan.Lost, PlanID: plan.PlanID}
		}
		outdated := stopAndPlan()
		m.ReturnEmpty(3)
		admitted, _ := m.Current().Topics().Node(3)
		current := stopAndPlan()

		_, err := admin.Recover(t.Context(), outdated)
		nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "the plan has changed")
		if m.Current().Topics().DiskRetired(admitted.Disk) {
			t.Fatal("the outdated plan has retired the new disk")
		}
		for range 2 { // a repeat finds the disk retired
			if _, err := admin.Recover(t.Context(), current); err != nil || !m.Current().Topics().DiskRetired(admitted.Disk) {
				t.Fatalf("Recover with the current plan = %v, want the new disk to be retired", err)
			}
		}
	})
}

// A disk that was replaced and then rejected is the last copy when all current disks are lost.
func TestRecoverFromRetiredDisk(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{2, 3, 1}, func(t *testing.T, m *nodetest.MovingPartition) {
		nodetest.Eventually(t, "node 1 has the batch", func() bool {
			p, ok := m.Node(1).Partition(m.ID.Topic, 0)
			return ok && p.Status().HighWatermark == 1
		})
		m.Stop(1)
		retired := m.Disk(1)
		m.ReturnEmpty(1)
		m.Write()
		m.Stop(1)
		m.Launch(retired, node.Config{PeerAddress: m.Address(1), Founders: m.Founders()}).WantError(node.ErrRejected, "replaced")
		m.StopAll()

		m.SetDisk(1, retired)
		if _, err := m.RecoverMetadata(1, 2, 3); err != nil {
			t.Fatal(err)
		}
		m.Restart(1)
		m.RecoverOn(1, "payments forced on 1 from 1", 2, 3)
		m.Written = 1
		m.ReturnEmpty(2, 3)
		m.Write()
	})
}

// submitAll submits the producer's batch with acks=all to a node.
func submitAll(m *nodetest.MovingPartition, id int32, sequence batch.Sequence) nodetest.Acks {
	m.T.Helper()
	acks := make(nodetest.Acks, 1)
	s := nodetest.Submission(m.T, m.Producer, sequence, acks)
	s.Acks = -1
	if p, ok := m.Node(id).Partition(m.ID.Topic, 0); !ok || p.Submit(s) != nil {
		m.T.Fatalf("node %d does not take sequence %d", id, sequence)
	}
	return acks
}

// The survivor was cut off as the leader with a batch that never committed, and the others may have
// acknowledged another at its offset. The plan says so, also after the restart that recovery needs.
func TestRecoveryPlanCountsUncommittedRecordsAsLost(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		survivor := m.Leader(m.Topic(), 0)
		var lost []int32
		p, _ := m.Node(survivor).Partition(m.ID.Topic, 0)
		nodetest.Eventually(t, "the first batch is committed", func() bool { return p.Status().HighWatermark == 1 })
		m.Net.Isolate(m.Address(survivor))
		submitAll(m, survivor, 1)
		nodetest.Eventually(t, "the leader steps down", func() bool { return p.Status().Leader == 0 })
		for _, id := range m.IDs() {
			if m.Stop(id); id != survivor {
				lost = append(lost, id)
			}
		}
		if _, err := m.RecoverMetadata(survivor, lost...); err != nil {
			t.Fatal(err)
		}
		m.Restart(survivor)
		synctest.Wait()
		r, err := m.Node(survivor).Admin.PlanRecovery(t.Context(), nodetest.Lose(lost...))
		if err != nil || r.Count != 1 {
			t.Fatalf("PlanRecovery = %+v, %v, want one partition", r, err)
		}
		if row := r.Partitions[0]; *row.LostFrom != 1 || *row.NextOffset != 2 {
			t.Errorf("lost from offset %d with next offset %d, want 1 and 2", *row.LostFrom, *row.NextOffset)
		}
	})
}

// A recovered partition keeps its replication factor, so acks=all needs min.insync.replicas copies
// for a new batch and for a retry.
func TestRecoveredPartitionKeepsMinISR(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.AwaitSettled(1, 2, 3) // with a second batch, which every node has
		m.StopAll()
		if _, err := m.RecoverMetadata(1, 2, 3); err != nil {
			t.Fatal(err)
		}
		m.Configure = func(cfg *node.Config) { cfg.Settings.MinInSync = 2 }
		m.Restart(1)
		m.RecoverOn(1, "payments forced on 1 from 2", 2, 3)
		m.Leader(m.Topic(), 0)
		retry := submitAll(m, 1, 0)
		if ack := <-submitAll(m, 1, 2); !errors.Is(ack.Err, partition.ErrNotEnoughReplicas) {
			t.Fatalf("new batch with one copy: %+v, want ErrNotEnoughReplicas", ack)
		}
		if synctest.Wait(); len(retry) > 0 {
			t.Fatalf("retry with one copy: %+v, want no response yet", <-retry)
		}
		m.SetDisk(2, memfs.New())
		m.Restart(2)
		nodetest.Eventually(t, "a response to the retry", func() bool { return len(retry) > 0 })
		if ack := <-retry; ack.Err != nil || ack.Base != 0 {
			t.Fatalf("retry with two copies: %+v, want offset 0", ack)
		}
		nodetest.Eventually(t, "the new batch is stored", func() bool { return (<-submitAll(m, 1, 2)).Err == nil })
	})
}

// The metadata keeps its majority. The survivor with the longer log goes on, and the other one
// keeps its files until the partition has grown back, which here takes a decommission.
func TestRecoverChoosesNewestSurvivor(t *testing.T) {
	t.Parallel()
	nodetest.WithFiveNodes(t, []int32{2, 1, 4, 5}, func(m *nodetest.MovingPartition) {
		m.Stop(1)
		m.Write()
		m.Stop(4)
		m.Stop(5)
		m.Stop(2) // or it would bring node 1 up to date
		early := m.Launch(m.Disk(1), node.Config{PeerAddress: m.Address(1), Founders: m.Founders()})
		m.Restart(2)
		m.Set(1, early.WantNode(1))
		_, err := m.Node(1).Admin.Recover(m.T.Context(), nodetest.Lose(4))
		nodetest.WantErrorText(m.T, err, metadata.ErrCannotRecover, "node 5 does not respond")
		r, err := m.Node(1).Admin.Recover(m.T.Context(), nodetest.Lose(4, 5))
		if err != nil || r.Count != 1 || r.Partitions[0].Node != 2 || *r.Partitions[0].NextOffset != 2 {
			m.T.Fatalf("Recover = %+v, %v, want node 2 to go on from offset 2", r, err)
		}
		m.Write()
		nodetest.Eventually(m.T, "node 1 votes again", func() bool { return len(m.Placement().Voters) == 2 })
		if dirs := m.Dirs(1); len(dirs) != 2 {
			m.T.Errorf("node 1 has the directories %v, want the old one too", dirs)
		}
		m.MoveTo(2, 1, 3)
		for _, node := range []int32{4, 5} {
			if err := m.Node(1).Admin.ChangeNodeState(m.T.Context(), node, "", metadata.NodeDecommissioning); err != nil {
				m.T.Fatal(err)
			}
		}
		m.AwaitSettled(2, 1, 3)
		nodetest.Eventually(m.T, "the lost nodes are removed", func() bool { return len(m.Current().Brokers()) == 3 })
	})
}

// Three of five disks are lost, and the metadata was forced without asking the other survivor. That
// node rejoins only if its metadata was not newer.
func TestRecoveredMetadataAdmitsOnlyOlderSurvivors(t *testing.T) {
	t.Parallel()
	for _, recovered := range []int32{1, 2} {
		nodetest.WithFiveNodes(t, []int32{1, 2, 3}, func(m *nodetest.MovingPartition) {
			m.Stop(2)
			m.Create(1, node.NewTopic{Name: "later", Assignment: [][]int32{{1}}})
			m.StopAll()
			m.ForceMetadata(recovered, 3, 4, 5)
			m.Restart(recovered)
			other := m.Launch(m.Disk(nodetest.ThirdNode(recovered, 3)), node.Config{PeerAddress: m.Address(nodetest.ThirdNode(recovered, 3)), Founders: m.Founders()})
			defer other.Stop()
			if recovered == 1 {
				m.AwaitTopic(1, "later")
				other.WantNode(2)
				m.RecoverOn(1, "", 3, 4, 5)
				return
			}
			if other.Ended() {
				m.T.Fatalf("the node with newer metadata has started: %v", other.Err)
			}
			// As a member it would not start either, but only if it notices the contradiction.
			if members := m.Node(2).LocalQuorum().Members; len(members) != 1 {
				m.T.Fatalf("metadata group = %+v, want only the recovered node", members)
			}
			_, err := m.Node(2).Admin.Recover(m.T.Context(), nodetest.Lose(3, 4, 5))
			nodetest.WantErrorText(m.T, err, metadata.ErrCannotRecover, "node 1 does not respond or does not follow")
		})
	}
}

// The only survivor is corrupt. The partition must not restart empty, and is recovered once the
// replica is intact again, after the lost nodes have returned.
func TestRecoverLeavesOfflineSurvivorAlone(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.StopAll()
		flip := func() { // in the last entry, since a replica patches a segment header without peers
			nodetest.RewriteFile(t, m.Disk(1), nodetest.FilesOf(t, m.Disk(1), m.Group, ".log")[0], func(b []byte) []byte {
				b[len(b)-1] ^= 1
				return b
			})
		}
		flip()
		if _, err := m.RecoverMetadata(1, 2, 3); err != nil {
			t.Fatal(err)
		}
		m.Restart(1)
		shown, err := m.Node(1).Admin.PlanRecovery(t.Context(), nodetest.Lose(2, 3))
		nodetest.MustSucceed(t, err)
		asShown := adminapi.RecoverArguments{Lost: shown.Lost, PlanID: shown.PlanID}
		if r, err := m.Node(1).Admin.Recover(t.Context(), asShown); err != nil || r.Count != 1 || r.Blocked != 1 {
			t.Fatalf("Recover = %+v, %v, want one blocked partition", r, err)
		}
		m.Stop(1)
		flip()
		m.Restart(1)
		if r, err := m.Node(1).Admin.Recover(t.Context(), asShown); !errors.Is(err, metadata.ErrCannotRecover) || !strings.Contains(err.Error(), "the plan has changed") {
			t.Fatalf("Recover = %+v, %v, although the confirmed plan named no loss", r, err)
		}
		m.SetDisk(2, memfs.New())
		m.SetDisk(3, memfs.New())
		m.Restart(2)
		m.Restart(3)
		m.RecoverOn(1, "payments forced on 1 from 1")
		m.AwaitSettled(1, 2, 3)
	})
}

// One disk of three is lost and another replica is corrupt, so the partition cannot elect a leader.
func TestRecoveryPlanCountsNoOfflineReplicaTowardsMajority(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.AwaitSettled(1, 2, 3)
		m.StopAll()
		nodetest.RewriteFile(t, m.Disk(2), nodetest.FilesOf(t, m.Disk(2), m.Group, ".log")[0], func(b []byte) []byte {
			b[len(b)-1] ^= 1
			return b
		})
		early := m.Launch(m.Disk(1), node.Config{PeerAddress: m.Address(1), Founders: m.Founders()})
		m.Restart(2)
		m.Set(1, early.WantNode(1))
		if r, err := m.Node(1).Admin.PlanRecovery(t.Context(), nodetest.Lose(3)); err != nil || r.Blocked != 1 || r.Partitions[0].Node != 2 {
			t.Fatalf("PlanRecovery = %+v, %v, want the partition blocked by node 2", r, err)
		}
	})
}

// crashPoints records what a power cut before each change of a disk would leave.
type crashPoints struct {
	disk  *memfs.FS
	rng   *rand.Rand
	armed chan struct{} // holds a token while recording
	disks []*memfs.FS
}

func (c *crashPoints) String() string { return "crash points" }

func (c *crashPoints) Inject(op errfs.Op) error {
	if op.Kind == errfs.OpRead || op.Kind == errfs.OpList || op.Kind == errfs.OpSize || op.Kind == errfs.OpOpen {
		return nil
	}
	select {
	case <-c.armed:
		c.disks = append(c.disks, c.disk.CrashClone(50, c.rng))
		c.armed <- struct{}{}
	default:
	}
	return nil
}

// The survivor loses power before each write of either step. Repeating the steps then completes the
// recovery, and no start in between hands out a producer ID block that may have been used.
func TestRecoverSurvivesEveryCrash(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.StopAll()
		points := &crashPoints{disk: m.Disk(1).(*memfs.FS), rng: rand.New(rand.NewPCG(1, 2)), armed: make(chan struct{}, 1)}
		m.SetDisk(1, errfs.Wrap(points.disk, points))
		points.armed <- struct{}{}
		if _, err := m.RecoverMetadata(1, 2, 3); err != nil {
			t.Fatal(err)
		}
		m.Restart(1)
		m.RecoverOn(1, "payments forced on 1 from 1", 2, 3)
		m.Leader(m.Topic(), 0)
		<-points.armed
		m.Stop(1)
		m.Reboot(1)
		refused := 0
		for i, disk := range points.disks {
			m.SetDisk(1, disk)
			m.Written = 1
			if names, _ := disk.List(nodetest.Config.Dir); slices.ContainsFunc(names, func(s string) bool { return strings.HasPrefix(s, "recovering-") }) {
				nodetest.WantErrorText(t, m.Start(1), datadir.ErrCorrupt, "run it again")
				refused++
			}
			if _, err := m.RecoverMetadata(1, 2, 3); err != nil {
				nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "keeps its majority")
			}
			m.Restart(1)
			if id := nodetest.ProducerID(t, m.Node(1)); id>>32 < m.Producer>>32+batch.ProducerID(100_000) {
				t.Fatalf("crash %d: producer ID %x has not jumped from %x", i, id, m.Producer)
			}
			if _, err := m.Node(1).Admin.Recover(t.Context(), nodetest.Lose(2, 3)); err != nil {
				t.Fatalf("crash %d: %v", i, err)
			}
			m.Write()
			if i == len(points.disks)/2 {
				m.ReturnEmpty(2, 3)
			}
			m.StopAll()
		}
		if refused == 0 {
			t.Errorf("none of %d crashes has interrupted the offline step", len(points.disks))
		}
	})
}

// A topic is created between the two steps of a recovery. The lost nodes return empty, and the
// survivor stops before they have caught up. They must not elect an empty log.
func TestVacantVotersReuseNoOffset(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		c.MustRecoverMetadata(1, 2, 3)
		c.MustRestart(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = c.Node(1).CreateTopic(ctx, node.NewTopic{Name: "late", Assignment: [][]int32{{1, 2, 3}}}, false) // gets no leader yet
		topic := c.AwaitTopic(1, "late")
		_, err := c.Node(1).Admin.Recover(t.Context(), nodetest.Lose(2, 3))
		nodetest.MustSucceed(t, err)
		m := &nodetest.MovingPartition{Cluster: c, ID: metadata.PartitionID{Topic: topic.ID}, Producer: nodetest.ProducerID(t, c.Node(1))}
		m.Write()
		m.Write()

		c.SetDisk(2, memfs.New())
		c.SetDisk(3, memfs.New())
		c.MustRestart(2, 3)
		c.Stop(1)
		nodetest.Advance(5 * time.Second)
		for _, n := range c.Nodes(nodetest.IDs(2, c.Size())...) {
			if p, open := n.Partition(topic.ID, 0); open && p.Status().Ready && p.Status().HighWatermark < 2 {
				t.Fatalf("node %d leads, and reuses the offsets from %d", n.NodeID(), p.Status().HighWatermark)
			}
		}
		c.MustRestart(1)
		m.Write()
	})
}
