package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func lose(nodes ...int32) adminapi.RecoverArguments { return adminapi.RecoverArguments{Lost: nodes} }

func (c *testCluster) recoverMetadata(i int, lost ...int32) (offline.MetadataRecovery, error) {
	e := offlineEnv(c.fs[i], c.boots[i])
	e.Dial = c.net.Dialer(c.founders[i])
	return offline.RecoverMetadata(c.t.Context(), e, config.Dir, lost, func(offline.MetadataRecovery) error { return nil })
}

// recoverOn plans and executes a recovery on node i, and checks both results.
func (c *testCluster) recoverOn(i int, want string, lost ...int32) {
	c.t.Helper()
	for _, execute := range []bool{false, true} {
		run := adminOf(c.nodes[i]).PlanRecovery
		if execute {
			run = adminOf(c.nodes[i]).Recover
		}
		r, err := run(c.t.Context(), lose(lost...))
		var rows []string
		for _, p := range r.Partitions {
			rows = append(rows, fmt.Sprintf("%s %s on %d from %d", p.Topic, p.Outcome, p.Node, *p.NextOffset))
		}
		if got := strings.Join(rows, "; "); err != nil || got != want {
			c.t.Fatalf("recovery (execute: %t) = %q, %v, want %q", execute, got, err, want)
		}
	}
}

// returnEmpty starts nodes on empty disks, and waits until all Raft groups have grown back.
func (m *movingPartition) returnEmpty(nodes ...int) {
	m.t.Helper()
	for _, i := range nodes {
		m.fs[i] = memfs.New()
		m.restart(i)
	}
	eventually(m.t, "all Raft groups are settled", func() bool {
		view := m.current().Topics()
		quorum, _ := view.Placement(metadata.MetadataGroup)
		return quorum.Settled() && !slices.ContainsFunc(view.All(), isMoving)
	})
}

func wantErrorText(t *testing.T, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Fatalf("error = %v, want %q with %q", err, kind, text)
	}
}

// Two of three disks are lost, with a batch, a topic and a producer ID block that only they have.
func TestRecoverFromTwoLostDisks(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{2, 3, 1}, func(t *testing.T, m *movingPartition) {
		m.create(1, NewTopic{Name: "solo", Assignment: [][]int32{{3}}})
		m.awaitTopic(0, "solo")
		m.write()
		eventually(t, "node 1 has both batches", func() bool {
			p, ok := m.nodes[0].Partition(m.id.Topic, 0)
			return ok && p.Status().HighWatermark == 2
		})
		m.stop(0)
		m.write()
		_, err := m.recoverMetadata(0, 2, 3)
		wantErrorText(t, err, metadata.ErrCannotRecover, "node 2 is running")
		forgotten := m.create(1, NewTopic{Name: "forgotten", Assignment: [][]int32{{2}}})
		m.stop(1)
		m.restart(1)
		lostID := producerID(t, m.nodes[1])
		m.stopAll()
		oldDisk := m.fs[1]

		_, err = m.recoverMetadata(0, 2)
		wantErrorText(t, err, metadata.ErrCannotRecover, "keeps its majority")
		_, err = m.recoverMetadata(0, 1, 2)
		wantErrorText(t, err, metadata.ErrCannotRecover, "use a surviving node")
		_, err = m.recoverMetadata(0, 2, 9)
		wantErrorText(t, err, metadata.ErrUnknownNode, "9")
		if plan, err := m.recoverMetadata(0, 2, 3); err != nil || plan.Topics != 2 || len(plan.Others) != 0 {
			t.Fatalf("RecoverMetadata = %+v, %v, want two topics and no other node", plan, err)
		}
		m.restart(0)
		if id := producerID(t, m.nodes[0]); id <= lostID {
			t.Errorf("producer ID %x is not above the lost %x", id, lostID)
		}
		early := m.launch(memfs.New(), Config{PeerAddress: m.founders[2], Founders: m.founders})
		early.wantWaiting("recovery of node 3 has not finished")
		early.stop()

		m.recoverOn(0, "solo empty on 1 from 0; payments forced on 1 from 2", 2)
		m.written = 2
		m.write()
		m.leader(m.awaitTopic(0, "solo"), 0)
		m.recoverOn(0, "", 2, 3)
		if next := m.create(0, newTopic("next", 1, 1)); next.Partitions[0].Group <= forgotten.Partitions[0].Group ||
			m.nodes[0].Topics().GroupDeleted(forgotten.Partitions[0].Group) {
			t.Errorf("the lost Raft group %d is reused or counts as deleted", forgotten.Partitions[0].Group)
		}
		m.launch(oldDisk, Config{PeerAddress: m.founders[1], Founders: m.founders}).wantError(ErrRejected, "replaced")

		m.returnEmpty(1, 2)
		if p := m.awaitTopic(0, "solo").Partitions[0]; !slices.Equal(p.Replicas, []int32{3}) {
			t.Errorf("solo is on nodes %v, want it back on node 3", p.Replicas)
		}
		_, err = adminOf(m.nodes[0]).Recover(t.Context(), lose(2, 3))
		wantErrorText(t, err, metadata.ErrCannotRecover, "node 2 is connected")
		m.stop(0)
		m.write()
	})
}

// A node gets a new disk and stops again while the operator reads the plan for its old one.
func TestRecoverSparesDiskThatIsNewerThanThePlan(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		admin := adminOf(m.nodes[0])
		stopAndPlan := func() adminapi.RecoverArguments {
			m.stop(2)
			var plan adminapi.Recovery
			eventually(t, "a plan without node 3", func() bool {
				var err error
				plan, err = admin.PlanRecovery(t.Context(), lose(3))
				return err == nil
			})
			return adminapi.RecoverArguments{Lost: plan.Lost, PlanID: plan.PlanID}
		}
		outdated := stopAndPlan()
		m.returnEmpty(2)
		admitted, _ := m.current().Topics().Node(3)
		current := stopAndPlan()

		_, err := admin.Recover(t.Context(), outdated)
		wantErrorText(t, err, metadata.ErrCannotRecover, "the plan has changed")
		if m.current().Topics().DiskRetired(admitted.Disk) {
			t.Fatal("the outdated plan has retired the new disk")
		}
		for range 2 { // a repeat finds the disk retired
			if _, err := admin.Recover(t.Context(), current); err != nil || !m.current().Topics().DiskRetired(admitted.Disk) {
				t.Fatalf("Recover with the current plan = %v, want the new disk to be retired", err)
			}
		}
	})
}

// A disk that was replaced and then rejected is the last copy when all current disks are lost.
func TestRecoverFromRetiredDisk(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{2, 3, 1}, func(t *testing.T, m *movingPartition) {
		eventually(t, "node 1 has the batch", func() bool {
			p, ok := m.nodes[0].Partition(m.id.Topic, 0)
			return ok && p.Status().HighWatermark == 1
		})
		m.stop(0)
		retired := m.fs[0]
		m.returnEmpty(0)
		m.write()
		m.stop(0)
		m.launch(retired, Config{PeerAddress: m.founders[0], Founders: m.founders}).wantError(ErrRejected, "replaced")
		m.stopAll()

		m.fs[0] = retired
		if _, err := m.recoverMetadata(0, 2, 3); err != nil {
			t.Fatal(err)
		}
		m.restart(0)
		m.recoverOn(0, "payments forced on 1 from 1", 2, 3)
		m.written = 1
		m.returnEmpty(1, 2)
		m.write()
	})
}

// submitAll submits the producer's batch with acks=all to node i.
func (m *movingPartition) submitAll(i int, sequence batch.Sequence) done {
	m.t.Helper()
	acks := make(done, 1)
	s := submission(m.t, m.producer, sequence, acks)
	s.Acks = -1
	if p, ok := m.nodes[i].Partition(m.id.Topic, 0); !ok || p.Submit(s) != nil {
		m.t.Fatalf("node %d does not take sequence %d", i+1, sequence)
	}
	return acks
}

// The survivor was cut off as the leader with a batch that never committed, and the others may have
// acknowledged another at its offset. The plan says so, also after the restart that recovery needs.
func TestRecoveryPlanCountsUncommittedRecordsAsLost(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		survivor := m.leader(m.topic(), 0)
		var lost []int32
		p, _ := m.nodes[survivor].Partition(m.id.Topic, 0)
		eventually(t, "the first batch is committed", func() bool { return p.Status().HighWatermark == 1 })
		m.net.Isolate(m.founders[survivor])
		m.submitAll(survivor, 1)
		eventually(t, "the leader steps down", func() bool { return p.Status().Leader == 0 })
		for i := range m.nodes {
			if m.stop(i); i != survivor {
				lost = append(lost, int32(i+1))
			}
		}
		if _, err := m.recoverMetadata(survivor, lost...); err != nil {
			t.Fatal(err)
		}
		m.restart(survivor)
		synctest.Wait()
		r, err := adminOf(m.nodes[survivor]).PlanRecovery(t.Context(), lose(lost...))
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
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.awaitSettled(1, 2, 3) // with a second batch, which every node has
		m.stopAll()
		if _, err := m.recoverMetadata(0, 2, 3); err != nil {
			t.Fatal(err)
		}
		m.configure = func(cfg *Config) { cfg.Settings.MinInSync = 2 }
		m.restart(0)
		m.recoverOn(0, "payments forced on 1 from 2", 2, 3)
		m.leader(m.topic(), 0)
		retry := m.submitAll(0, 0)
		if ack := <-m.submitAll(0, 2); !errors.Is(ack.Err, partition.ErrNotEnoughReplicas) {
			t.Fatalf("new batch with one copy: %+v, want ErrNotEnoughReplicas", ack)
		}
		if synctest.Wait(); len(retry) > 0 {
			t.Fatalf("retry with one copy: %+v, want no response yet", <-retry)
		}
		m.fs[1] = memfs.New()
		m.restart(1)
		eventually(t, "a response to the retry", func() bool { return len(retry) > 0 })
		if ack := <-retry; ack.Err != nil || ack.Base != 0 {
			t.Fatalf("retry with two copies: %+v, want offset 0", ack)
		}
		eventually(t, "the new batch is stored", func() bool { return (<-m.submitAll(0, 2)).Err == nil })
	})
}

// withFiveNodes is withMovingPartition in a cluster of five.
func withFiveNodes(t *testing.T, nodes []int32, test func(*movingPartition)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		defer c.stopAll()
		topic := c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{nodes}})
		m := &movingPartition{testCluster: c, id: metadata.PartitionID{Topic: topic.ID}, producer: producerID(t, c.nodes[0])}
		m.group = seglog.GroupID(topic.Partitions[0].Group)
		m.write()
		test(m)
	})
}

// The metadata keeps its majority. The survivor with the longer log goes on, and the other one
// keeps its files until the partition has grown back, which here takes a decommission.
func TestRecoverChoosesNewestSurvivor(t *testing.T) {
	t.Parallel()
	withFiveNodes(t, []int32{2, 1, 4, 5}, func(m *movingPartition) {
		m.stop(0)
		m.write()
		m.stop(3)
		m.stop(4)
		m.stop(1) // or it would bring node 1 up to date
		early := m.launch(m.fs[0], Config{PeerAddress: m.founders[0], Founders: m.founders})
		m.restart(1)
		m.set(0, early.wantNode(1))
		_, err := adminOf(m.nodes[0]).Recover(m.t.Context(), lose(4))
		wantErrorText(m.t, err, metadata.ErrCannotRecover, "node 5 does not respond")
		r, err := adminOf(m.nodes[0]).Recover(m.t.Context(), lose(4, 5))
		if err != nil || r.Count != 1 || r.Partitions[0].Node != 2 || *r.Partitions[0].NextOffset != 2 {
			m.t.Fatalf("Recover = %+v, %v, want node 2 to go on from offset 2", r, err)
		}
		m.write()
		eventually(m.t, "node 1 votes again", func() bool { return len(m.placement().Voters) == 2 })
		if dirs := m.dirs(0); len(dirs) != 2 {
			m.t.Errorf("node 1 has the directories %v, want the old one too", dirs)
		}
		m.moveTo(2, 1, 3)
		for _, node := range []int32{4, 5} {
			if err := adminOf(m.nodes[0]).ChangeNodeState(m.t.Context(), node, "", metadata.NodeDecommissioning); err != nil {
				m.t.Fatal(err)
			}
		}
		m.awaitSettled(2, 1, 3)
		eventually(m.t, "the lost nodes are removed", func() bool { return len(m.current().Brokers()) == 3 })
	})
}

// Three of five disks are lost, and the metadata was forced without asking the other survivor. That
// node rejoins only if its metadata was not newer.
func TestRecoveredMetadataAdmitsOnlyOlderSurvivors(t *testing.T) {
	t.Parallel()
	for _, recovered := range []int{0, 1} {
		withFiveNodes(t, []int32{1, 2, 3}, func(m *movingPartition) {
			m.stop(1)
			m.create(0, NewTopic{Name: "later", Assignment: [][]int32{{1}}})
			m.stopAll()
			m.forceMetadata(recovered, 3, 4, 5)
			m.restart(recovered)
			other := m.launch(m.fs[1-recovered], Config{PeerAddress: m.founders[1-recovered], Founders: m.founders})
			defer other.stop()
			if recovered == 0 {
				m.awaitTopic(0, "later")
				other.wantNode(2)
				m.recoverOn(0, "", 3, 4, 5)
				return
			}
			if other.ended() {
				m.t.Fatalf("the node with newer metadata has started: %v", other.err)
			}
			// As a member it would not start either, but only if it notices the contradiction.
			if members := m.nodes[1].metadata.Membership(); len(members.Voters)+len(members.Learners) != 1 {
				m.t.Fatalf("metadata group = %x, want only the recovered node", members)
			}
			_, err := adminOf(m.nodes[1]).Recover(m.t.Context(), lose(3, 4, 5))
			wantErrorText(m.t, err, metadata.ErrCannotRecover, "node 1 does not respond or does not follow")
		})
	}
}

// The only survivor is corrupt. The partition must not restart empty, and is recovered once the
// replica is intact again, after the lost nodes have returned.
func TestRecoverLeavesOfflineSurvivorAlone(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.stopAll()
		flip := func() { // in the last entry, since a replica patches a segment header without peers
			rewriteFile(t, m.fs[0], filesOf(t, m.fs[0], m.group, ".log")[0], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		}
		flip()
		if _, err := m.recoverMetadata(0, 2, 3); err != nil {
			t.Fatal(err)
		}
		m.restart(0)
		shown, err := adminOf(m.nodes[0]).PlanRecovery(t.Context(), lose(2, 3))
		mustSucceed(t, err)
		asShown := adminapi.RecoverArguments{Lost: shown.Lost, PlanID: shown.PlanID}
		if r, err := adminOf(m.nodes[0]).Recover(t.Context(), asShown); err != nil || r.Count != 1 || r.Blocked != 1 {
			t.Fatalf("Recover = %+v, %v, want one blocked partition", r, err)
		}
		m.stop(0)
		flip()
		m.restart(0)
		if r, err := adminOf(m.nodes[0]).Recover(t.Context(), asShown); !errors.Is(err, metadata.ErrCannotRecover) || !strings.Contains(err.Error(), "the plan has changed") {
			t.Fatalf("Recover = %+v, %v, although the confirmed plan named no loss", r, err)
		}
		m.fs[1], m.fs[2] = memfs.New(), memfs.New()
		m.restart(1)
		m.restart(2)
		m.recoverOn(0, "payments forced on 1 from 1")
		m.awaitSettled(1, 2, 3)
	})
}

// One disk of three is lost and another replica is corrupt, so the partition cannot elect a leader.
func TestRecoveryPlanCountsNoOfflineReplicaTowardsMajority(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.awaitSettled(1, 2, 3)
		m.stopAll()
		rewriteFile(t, m.fs[1], filesOf(t, m.fs[1], m.group, ".log")[0], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		early := m.launch(m.fs[0], Config{PeerAddress: m.founders[0], Founders: m.founders})
		m.restart(1)
		m.set(0, early.wantNode(1))
		if r, err := adminOf(m.nodes[0]).PlanRecovery(t.Context(), lose(3)); err != nil || r.Blocked != 1 || r.Partitions[0].Node != 2 {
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
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.stopAll()
		points := &crashPoints{disk: m.fs[0].(*memfs.FS), rng: rand.New(rand.NewPCG(1, 2)), armed: make(chan struct{}, 1)}
		m.fs[0] = errfs.Wrap(points.disk, points)
		points.armed <- struct{}{}
		if _, err := m.recoverMetadata(0, 2, 3); err != nil {
			t.Fatal(err)
		}
		m.restart(0)
		m.recoverOn(0, "payments forced on 1 from 1", 2, 3)
		m.leader(m.topic(), 0)
		<-points.armed
		m.stop(0)
		m.boots[0]++
		refused := 0
		for i, disk := range points.disks {
			m.fs[0], m.written = disk, 1
			if names, _ := disk.List(config.Dir); slices.ContainsFunc(names, func(s string) bool { return strings.HasPrefix(s, "recovering-") }) {
				wantErrorText(t, m.start(0), datadir.ErrCorrupt, "run it again")
				refused++
			}
			if _, err := m.recoverMetadata(0, 2, 3); err != nil {
				wantErrorText(t, err, metadata.ErrCannotRecover, "keeps its majority")
			}
			m.restart(0)
			if id := producerID(t, m.nodes[0]); id>>32 < m.producer>>32+batch.ProducerID(100_000) {
				t.Fatalf("crash %d: producer ID %x has not jumped from %x", i, id, m.producer)
			}
			if _, err := adminOf(m.nodes[0]).Recover(t.Context(), lose(2, 3)); err != nil {
				t.Fatalf("crash %d: %v", i, err)
			}
			m.write()
			if i == len(points.disks)/2 {
				m.returnEmpty(1, 2)
			}
			m.stopAll()
		}
		if refused == 0 {
			t.Errorf("none of %d crashes has interrupted the offline step", len(points.disks))
		}
	})
}

// A topic is created between the two steps of a recovery. The lost nodes return empty, and the
// survivor stops before they have caught up. They must not elect an empty log.
func TestVacantVotersReuseNoOffset(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.stopAll()
		c.mustRecoverMetadata(0, 2, 3)
		c.mustRestart(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = c.nodes[0].CreateTopic(ctx, NewTopic{Name: "late", Assignment: [][]int32{{1, 2, 3}}}, false) // gets no leader yet
		topic := c.awaitTopic(0, "late")
		_, err := adminOf(c.nodes[0]).Recover(t.Context(), lose(2, 3))
		mustSucceed(t, err)
		m := &movingPartition{testCluster: c, id: metadata.PartitionID{Topic: topic.ID}, producer: producerID(t, c.nodes[0])}
		m.write()
		m.write()

		c.fs[1], c.fs[2] = memfs.New(), memfs.New()
		c.mustRestart(1, 2)
		c.stop(0)
		advance(5 * time.Second)
		for _, n := range c.nodes[1:] {
			if p, open := n.Partition(topic.ID, 0); open && p.Status().Ready && p.Status().HighWatermark < 2 {
				t.Fatalf("node %d leads, and reuses the offsets from %d", n.NodeID(), p.Status().HighWatermark)
			}
		}
		c.mustRestart(0)
		m.write()
	})
}
