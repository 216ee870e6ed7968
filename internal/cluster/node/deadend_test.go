//go:build integration

package node_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Most of these tests start from a refusal, and run the command that it names until the partition
// works.

// statusAdvice returns what the partition waits for, once that names a command.
func statusAdvice(m *nodetest.MovingPartition) (text string) {
	m.T.Helper()
	nodetest.Eventually(m.T, "the status names a command", func() bool {
		nodetest.Advance(100 * time.Millisecond) // a status is too costly to poll more often
		s, err := m.Current().Admin.Status(m.T.Context(), adminapi.StatusArguments{Listed: 1})
		if err == nil && len(s.Partitions) > 0 {
			text = s.Partitions[0].WaitsFor
		}
		return strings.Contains(text, "`oncemq")
	})
	return text
}

// The move starts while the only replica is offline, or runs and has not noticed its corruption.
func TestAcceptLossDuringMoveOfOnlyReplica(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ movedBefore, offline, canceled bool }{
		{}, {offline: true}, {canceled: true}, {offline: true, canceled: true}, {movedBefore: true}, {movedBefore: true, offline: true, canceled: true},
	} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			first := int32(2)
			if test.movedBefore {
				first = 1
			}
			nodetest.WithMovingPartition(t, []int32{first}, func(t *testing.T, m *nodetest.MovingPartition) {
				m.MoveTo(2)
				awaitPlaced(m, 2)
				kept := m.Written
				m.Write()
				m.Write()
				m.Stop(2)
				if !test.offline {
					m.Restart(2)
				}
				nodetest.CorruptBatch(t, m.Disk(2), m.Topic(), int(kept))
				if test.offline {
					m.Restart(2)
				}
				m.MoveTo(3)
				nodetest.Advance(2 * time.Second)
				target := int32(3)
				if test.canceled {
					m.MoveTo()
					target = 2
				}
				m.Stop(2)
				m.Restart(2)
				nodetest.Eventually(t, "the intact records are served", func() bool {
					return nodetest.ReadAt(m.Node(2), m.Topic(), 0) == nil
				})
				m.WantFollowed(statusAdvice(m), "accept-loss")
				m.Written = kept
				awaitPlaced(m, target)
			})
		})
	}
}

// The only voter turns out to be corrupt after it has added the new replica.
func TestCorruptOnlyVoterWithLearnerIsRecovered(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{2}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.Stop(3)
		m.MoveTo(3)
		nodetest.Eventually(t, "the learner is added", func() bool { return len(m.Placement().Learners) == 1 })
		m.Write()
		topic := m.Topic()
		m.Stop(2)
		nodetest.CorruptBatch(t, m.Disk(2), topic, 1)
		m.MustRestart(2, 3)
		m.WantFollowed(m.AcceptLoss(2), "corrupt on 2; accept-loss")
		m.Written = 1
		awaitPlaced(m, 3)
	})
}

// Each acknowledged record is on both replicas, so the intact one has them all.
func TestOneOfTwoReplicasWithCorruptEndIsRecovered(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]func(*nodetest.MovingPartition) string{
		"accept-loss": func(m *nodetest.MovingPartition) string { return m.AcceptLoss(2) },
		"status":      statusAdvice,
		"no flags":    func(*nodetest.MovingPartition) string { return "`oncemq cluster recover --execute`" },
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithMovingPartition(t, []int32{2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
				awaitPlaced(m, 2, 3) // with a second batch, which both replicas have
				m.Stop(2)
				nodetest.RewriteFile(t, m.Disk(2), nodetest.FilesOf(t, m.Disk(2), m.Group, ".log")[0], func(b []byte) []byte {
					b[len(b)-1] ^= 1
					return b
				})
				m.Restart(2)
				m.WantFollowed(refusal(m), "forced on 3")
				awaitPlaced(m, 2, 3)
			})
		})
	}
}

// The offline replica may have the newest records, so an operator chooses the one that goes on.
func TestBlockedPartitionIsRecovered(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		replicas []int32
		corrupt  []int32
		start    string
		commands string
		records  batch.Sequence
	}{
		{[]int32{2, 3}, []int32{2, 3}, "", "blocked on 2; corrupt on 2; accept-loss", 1},
		{[]int32{2, 3}, []int32{2}, " --lost 3", "blocked on 2; corrupt on 2; accept-loss", 1},
		{[]int32{1, 2, 3}, []int32{2}, " --lost 3", "blocked on 2; forced on 1", 2},
	} {
		t.Run(fmt.Sprint(test.replicas, test.corrupt), func(t *testing.T) {
			nodetest.WithMovingPartition(t, test.replicas, func(t *testing.T, m *nodetest.MovingPartition) {
				awaitPlaced(m, test.replicas...) // with a second batch, which every replica has
				topic := m.Topic()
				m.StopAll()
				for _, id := range test.corrupt {
					nodetest.CorruptBatch(t, m.Disk(id), topic, 1)
				}
				running := []int32{1, 2, 3}
				if test.start != "" {
					running = running[:2]
				}
				m.MustRestart(running...)
				m.WantFollowed("`oncemq cluster recover"+test.start+" --execute`", test.commands)
				if m.Written = test.records; test.start != "" {
					m.ReturnEmpty(3)
				}
				awaitPlaced(m, test.replicas...)
			})
		})
	}
}

// The last survivor is the only metadata voter, which records no commit index for accept-loss.
func TestCorruptLastSurvivorIsRecovered(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		awaitPlaced(m, 1, 2, 3) // with a second batch, which every replica has
		topic := m.Topic()
		m.StopAll()
		nodetest.CorruptBatch(t, m.Disk(1), topic, 1)
		m.MustRecoverMetadata(1, 2, 3)
		m.Restart(1)
		m.WantFollowed("`oncemq cluster recover --execute`", "blocked on 1; corrupt on 1; accept-loss")
		m.Written = 1
		m.ReturnEmpty(2, 3)
		awaitPlaced(m, 1, 2, 3)
	})
}

// Two replicas have a leader, but the corrupt one can be neither patched nor rebuilt. Once it is
// replaced, the same command changes nothing.
func TestKeepFreesPartitionThatCannotRepairItself(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.SetFactor(2)
		c.AwaitIntactOn(2)
		c.Stop(2)
		disk, faults := c.Disk(2), new(errfs.Faults)
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Path: nodetest.FilesOf(t, disk, 1, ".log")[1], Errno: syscall.EIO})
		c.SetDisk(2, errfs.Wrap(disk, faults))
		c.MustRestart(2)
		_ = nodetest.ReadAt(c.Node(2), c.Topic, nodetest.FlipFirstRecord(t, disk, 1))
		m := &nodetest.MovingPartition{Cluster: c.Cluster, ID: metadata.PartitionID{Topic: c.Topic.ID}}
		advice := statusAdvice(m)
		nodetest.Advance(10 * time.Second) // the next attempt to patch is seconds away
		faults.Set()                       // the new replica's files have the same names
		m.WantFollowed(advice, "forced on 1")
		c.AwaitIntactOn(2)
		c.Produce(1)

		keep := adminapi.RecoverArguments{Keep: []adminapi.KeptReplica{{Topic: "payments", Node: 2}}}
		if r, err := c.Node(1).Admin.Recover(t.Context(), keep); err != nil || r.Count != 0 {
			t.Errorf("Recover of an intact partition = %+v, %v, want no change", r, err)
		}
		keep.Keep[0].Node = 3
		_, err := c.Node(1).Admin.Recover(t.Context(), keep)
		nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "node 3 has no surviving replica")
	})
}

// A power loss has cost node 3 an acknowledged entry, so it wins no election. One of two replicas
// cannot be rebuilt, and the last survivor has nobody to get the entry from.
func TestReplicaThatLostEntriesIsRecovered(t *testing.T) {
	t.Parallel()
	for _, othersLost := range []bool{false, true} {
		t.Run(fmt.Sprint("others lost: ", othersLost), func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) { cfg.Settings.WALBytes = 0 })
				defer c.StopAll()
				m := c.WithPartitionOn(2, 3)
				c.PowerOff(3, rand.New(rand.NewPCG(1, 1)))
				nodetest.FlipRecord(t, c.Disk(3), nodetest.FilesOf(t, c.Disk(3), 1, ".log")[0], 2)
				m.Restart(3)
				nodetest.Eventually(t, "node 3 knows of its loss", func() bool {
					p, ok := c.Node(3).Partition(m.ID.Topic, 0)
					return ok && p.Status().LostEntries
				})
				if othersLost {
					m.Stop(2)
					m.WantFollowed("`oncemq cluster recover --lost 2 --execute`", "forced on 3")
					m.Written = 1
					m.ReturnEmpty(2)
				} else {
					m.WantFollowed("`oncemq cluster recover --execute`", "forced on 2")
				}
				awaitPlaced(m, 2, 3)
			})
		})
	}
}

// The end of a stopped node's metadata log may hold a recovery that never commits. The other
// replicas then go on, and must not meet a log that accept-loss has changed.
func TestAcceptLossIgnoresUncommittedRecovery(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		awaitPlaced(m, 1, 2, 3)
		topic, cfg := m.Topic(), m.Node(2).Parts().Dir.MetadataConfig()
		m.StopAll()
		nodetest.CorruptBatch(t, m.Disk(2), topic, 1)
		state, _, err := statefile.Open(m.Disk(2), nodetest.Config.Dir, nodetest.Env(t, m.Disk(2), 0).Boot)
		if err != nil {
			t.Fatal(err)
		}
		cfg.FS, cfg.State = m.Disk(2), state
		force := &metadata.Force{Survivors: []metadata.Survivor{{PartitionID: m.ID, Node: 2, Term: 2}}}
		if err := errors.Join(raftlog.AppendCommand(cfg, metadata.Encode(force)), state.Close()); err != nil {
			t.Fatal(err)
		}
		_, err = offline.DiscardCorrupt(nodetest.OfflineEnv(m.Disk(2), 0), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
		if err == nil || !strings.Contains(err.Error(), "--keep payments/0=2") {
			t.Errorf("DiscardCorrupt = %v, want the advice to repeat the recovery", err)
		}
	})
}

// The disk of node 2 dies before its replicas vote. Its successor takes over the moves.
func TestDiskThatNeverVotedIsReplaced(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.Stop(2)
		m.MoveTo(2)
		m.ReturnEmpty(2)
		awaitPlaced(m, 2)

		m.Stop(2) // now it has the only copy
		empty := m.Launch(memfs.New(), node.Config{PeerAddress: m.Address(2), Founders: m.Founders()})
		defer empty.Stop()
		empty.WantWaiting("needs the old disk of node 2")
		m.WantFollowed(empty.Waiting.Load().(string), "empty on 1")
		empty.WantNode(2)
	})
}

// The metadata group grows from one voter to three, and a disk dies before it has been promoted.
func TestDiskOfGrowingMetadataGroupIsReplaced(t *testing.T) {
	nodetest.InCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
		n, flags := c.Node(1), node.Config{PeerAddress: "node2:9192", Join: c.Founders()}
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 1))
		second := c.Launch(memfs.New(), flags)
		second.WantNode(2)
		second.Stop()
		nodetest.Advance(5 * time.Second)
		third := c.Launch(memfs.New(), node.Config{PeerAddress: "node3:9192", Join: c.Founders()})
		defer third.Stop()
		third.WantNode(3)
		nodetest.Eventually(t, "node 3 votes", func() bool { return slices.Equal(n.MetadataVoters(), []int32{1, 3}) })
		second = c.Launch(memfs.New(), flags)
		defer second.Stop()
		second.WantNode(2)
		awaitVoters(t, n, topic, 1, 3)
	})
}

// While the metadata group exchanges the voter of a replaced disk, a second disk is lost. The
// leader has the entry that ends the joint configuration, and cannot commit it.
func TestRecoverFromLossInJointConfiguration(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		defer c.StopAll()
		m := c.WithPartitionOn(1, 2, 3)
		leader := int32(m.Current().Metadata().Leader())
		replaced, second := nodetest.OtherTwo(leader)
		n := m.Node(leader)
		var cut atomic.Bool
		m.Stop(second)
		m.SetDisk(second, errfs.Wrap(m.Disk(second), nodetest.OnOp(func(op errfs.Op) {
			if op.Kind != errfs.OpWrite || !strings.Contains(op.Path, datadir.GroupName(datadir.MetadataGroup)) {
				return
			}
			if time.Sleep(time.Millisecond); n.Parts().Controller.Membership().Joint() { // after the leader's turn
				m.Net.Isolate(m.Address(second))
				cut.Store(true)
			}
		})))
		m.Restart(second)
		m.Stop(replaced)
		m.SetDisk(replaced, memfs.New())
		empty := m.Launch(m.Disk(replaced), node.Config{PeerAddress: m.Address(replaced), Founders: m.Founders()})
		nodetest.Eventually(t, "the joint configuration", cut.Load)
		nodetest.Advance(5 * time.Second)
		empty.Stop()
		m.StopAll()

		if _, err := m.RecoverMetadata(leader, second); err != nil {
			t.Fatal(err)
		}
		m.MustRestart(leader, replaced)
		if _, err := m.Node(leader).Admin.Recover(t.Context(), nodetest.Lose(second)); err != nil {
			t.Fatal(err)
		}
		m.ReturnEmpty(second)
		awaitPlaced(m, 1, 2, 3)
		if quorum, _ := m.Current().Topics().Placement(metadata.MetadataGroup); len(quorum.Voters) != 3 {
			t.Errorf("metadata voters = %x, want three", quorum.Voters)
		}
	})
}

// A stray file keeps a log from opening, but costs no record.
func TestRefusalNamesStrayFile(t *testing.T) {
	nodetest.WithMovingPartition(t, []int32{1}, func(t *testing.T, m *nodetest.MovingPartition) {
		stray := filepath.Join(nodetest.Config.Dir, datadir.RelativeGroupDir(m.Group), "copy.log")
		file, err := m.Disk(1).Create(stray)
		nodetest.MustSucceed(t, err)
		nodetest.MustSucceed(t, file.Close())
		if refusal := m.AcceptLoss(1); !strings.Contains(refusal, `copy.log" is not a file of the log: move it`) {
			t.Errorf("refusal = %q, want the advice to move the file", refusal)
		}
		m.Stop(1)
		nodetest.MustSucceed(t, m.Disk(1).Remove(stray))
		m.Restart(1)
		m.Write()
	})
}

// One of two replicas is intact, but cannot be opened for a while. Neither a recovery nor the
// status gives it up unasked, least of all in favor of a corrupt one.
func TestRecoverLeavesIntactOfflineReplicaAlone(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.SetFactor(2)
		c.AwaitIntactOn(2)
		faults := restartWithFaults(c.Cluster, 2)
		c.MustRestart(2)
		nodetest.Advance(5 * time.Second)
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpOpen}, Path: datadir.GroupName(1), Errno: syscall.EMFILE})
		slot, _ := c.Node(2).Parts().LocalReplicas.Find(c.Topic.ID, 0)
		c.Node(2).ReopenReplica(slot, slot.Replica()) // as on a full disk
		nodetest.FlipFirstRecord(t, c.Disk(1), 1)
		log := c.Node(1).StoredLog(1).Segments()
		_ = log.Scrub(log.Segments()[1].First, func(int) error { return nil })
		c.AwaitFaults([]int32{2}, []int32{1})

		if remedy := repairadvice.ForPartition(c.AwaitTopic(1, "payments"), 0, c.Node(1).Leaders(), c.Node(1).Up); remedy != "" {
			t.Errorf("the status advises to %s", remedy)
		}
		keep := adminapi.RecoverArguments{Keep: []adminapi.KeptReplica{{Topic: "payments", Node: 1}}}
		if r, err := c.Node(1).Admin.PlanRecovery(t.Context(), keep); err != nil || r.Count != 1 || !strings.Contains(r.Partitions[0].Remedy, "is corrupt") {
			t.Errorf("plan with --keep = %+v, %v, want a warning that the survivor is corrupt", r, err)
		}
		if r, err := c.Node(1).Admin.Recover(t.Context(), nodetest.Lose()); err != nil || r.Blocked != 1 || r.Partitions[0].Node != 2 {
			t.Fatalf("Recover = %+v, %v, want the partition blocked by node 2", r, err)
		}
		faults.Set()
		c.AwaitPatched(1)
		c.AwaitIntactOn(2)
	})
}

// Node 1 is dead. Node 2 has lost two committed entries, and node 3 has only the first of them.
func TestSurvivorThatLostMetadataRefersRecoveryToNewerOne(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.Net.Isolate(m.Address(2))
		m.CreateOn("later", nil, 1)
		nodetest.Advance(time.Second)
		end, _ := datadir.EndOfLog(m.Node(3).Parts().Controller.Segments())
		m.Kill(1)
		m.Node(2).Parts().Controller.Receive(&pb.Message{ // as if node 2 had acknowledged both
			Type: pb.MsgHeartbeat.Enum(), From: new(uint64(replicaOn(1))), To: new(uint64(replicaOn(2))),
			Term: new(uint64(end.Term)), Commit: new(uint64(end.Index + 1)),
		})
		nodetest.Advance(time.Second)
		m.StopAll()
		m.Net.Reconnect(m.Address(2))
		_, err := m.RecoverMetadata(3, 1)
		nodetest.WantErrorText(t, err, metadata.ErrCannotRecover, "run this command there first")

		m.MustRecoverMetadata(2, 1)
		second, third := m.LaunchFounder(2), m.LaunchFounder(3)
		nodetest.Advance(15 * time.Second)
		second.Stop()
		third.Stop()
		m.MustRecoverMetadata(3, 1)
		m.MustRestart(2, 3)
		m.AwaitTopic(2, "later")
	})
}
