package node

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// These tests start from a refusal, and run the command that it names until the partition works.

var (
	namedRecovery   = regexp.MustCompile("`oncemq cluster recover(?: --lost (\\d))?(?: --keep payments/0=(\\d))? --execute`")
	namedAcceptLoss = regexp.MustCompile("stop node (\\d) and run `oncemq accept-loss DIR payments/0`")
)

// withPartitionOn creates a partition, and waits until all its replicas have two batches.
func (c *testCluster) withPartitionOn(nodes ...int32) *movingPartition {
	c.t.Helper()
	topic := c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{nodes}})
	m := &movingPartition{testCluster: c, id: metadata.PartitionID{Topic: topic.ID}, group: 1, producer: producerID(c.t, c.nodes[0])}
	m.write()
	m.awaitSettled(nodes...)
	return m
}

// follow runs the command that a message names, and then those that the results name. It returns
// the commands, shortened.
func (m *movingPartition) follow(message string) (commands string) {
	m.t.Helper()
	for steps := 0; message != ""; steps++ {
		recovery, acceptLoss := namedRecovery.FindStringSubmatch(message), namedAcceptLoss.FindStringSubmatch(message)
		switch {
		case steps > 3 || recovery == nil && acceptLoss == nil:
			m.t.Fatalf("after %q, a message names no command that works: %s", commands, message)
		case acceptLoss != nil:
			node, _ := strconv.Atoi(acceptLoss[1])
			message, commands = m.acceptLoss(node-1), commands+"accept-loss; "
		default:
			var arguments adminapi.RecoverArguments
			if node, err := strconv.Atoi(recovery[1]); err == nil {
				arguments.Lost = []int32{int32(node)}
			}
			if node, err := strconv.Atoi(recovery[2]); err == nil {
				arguments.Keep = []adminapi.KeptReplica{{Topic: "payments", Node: int32(node)}}
			}
			r, err := adminOf(m.current()).Recover(m.t.Context(), arguments)
			if err != nil || r.Count != 1 {
				m.t.Fatalf("%s = %+v, %v, want one partition", recovery[0], r, err)
			}
			message, commands = r.Partitions[0].Remedy, commands+fmt.Sprintf("%s on %d; ", r.Partitions[0].Outcome, r.Partitions[0].Node)
		}
	}
	return strings.TrimSuffix(commands, "; ")
}

// acceptLoss stops node i for offline.DiscardCorrupt, and returns the refusal or "".
func (m *movingPartition) acceptLoss(i int) string {
	m.t.Helper()
	m.stop(i)
	defer m.restart(i)
	if _, err := offline.DiscardCorrupt(offlineEnv(m.fs[i], m.boots[i]), config.Dir, "payments", 0, confirmed, confirmed); err != nil {
		return err.Error()
	}
	return ""
}

func (m *movingPartition) wantFollowed(message, commands string) {
	m.t.Helper()
	if got := m.follow(message); got != commands {
		m.t.Fatalf("commands = %q, want %q", got, commands)
	}
}

// statusAdvice returns what the partition waits for, once that names a command.
func (m *movingPartition) statusAdvice() (text string) {
	m.t.Helper()
	eventually(m.t, "the status names a command", func() bool {
		s, err := adminOf(m.current()).Status(m.t.Context(), adminapi.StatusArguments{Listed: 1})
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
			withMovingPartition(t, []int32{first}, func(t *testing.T, m *movingPartition) {
				m.moveTo(2)
				m.awaitSettled(2)
				kept := m.written
				m.write()
				m.write()
				m.stop(1)
				if !test.offline {
					m.restart(1)
				}
				corruptBatch(t, m.fs[1], m.topic(), int(kept))
				if test.offline {
					m.restart(1)
				}
				m.moveTo(3)
				advance(2 * time.Second)
				target := int32(3)
				if test.canceled {
					m.moveTo()
					target = 2
				}
				m.stop(1)
				m.restart(1)
				eventually(t, "the intact records are served", func() bool { return readAt(m.nodes[1], m.topic(), 0) == nil })
				m.wantFollowed(m.statusAdvice(), "accept-loss")
				m.written = kept
				m.awaitSettled(target)
			})
		})
	}
}

// The only voter turns out to be corrupt after it has added the new replica.
func TestCorruptOnlyVoterWithLearnerIsRecovered(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{2}, func(t *testing.T, m *movingPartition) {
		m.stop(2)
		m.moveTo(3)
		eventually(t, "the learner is added", func() bool { return len(m.placement().Learners) == 1 })
		m.write()
		topic := m.topic()
		m.stop(1)
		corruptBatch(t, m.fs[1], topic, 1)
		m.mustRestart(1, 2)
		m.wantFollowed(m.acceptLoss(1), "corrupt on 2; accept-loss")
		m.written = 1
		m.awaitSettled(3)
	})
}

// Each acknowledged record is on both replicas, so the intact one has them all.
func TestOneOfTwoReplicasWithCorruptEndIsRecovered(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]func(*movingPartition) string{
		"accept-loss": func(m *movingPartition) string { return m.acceptLoss(1) },
		"status":      (*movingPartition).statusAdvice,
		"no flags":    func(*movingPartition) string { return "`oncemq cluster recover --execute`" },
	} {
		t.Run(name, func(t *testing.T) {
			withMovingPartition(t, []int32{2, 3}, func(t *testing.T, m *movingPartition) {
				m.awaitSettled(2, 3) // with a second batch, which both replicas have
				m.stop(1)
				rewriteFile(t, m.fs[1], filesOf(t, m.fs[1], m.group, ".log")[0], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
				m.restart(1)
				m.wantFollowed(refusal(m), "forced on 3")
				m.awaitSettled(2, 3)
			})
		})
	}
}

// The offline replica may have the newest records, so an operator chooses the one that goes on.
func TestBlockedPartitionIsRecovered(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		replicas []int32
		corrupt  []int
		start    string
		commands string
		records  batch.Sequence
	}{
		{[]int32{2, 3}, []int{1, 2}, "", "blocked on 2; corrupt on 2; accept-loss", 1},
		{[]int32{2, 3}, []int{1}, " --lost 3", "blocked on 2; corrupt on 2; accept-loss", 1},
		{[]int32{1, 2, 3}, []int{1}, " --lost 3", "blocked on 2; forced on 1", 2},
	} {
		t.Run(fmt.Sprint(test.replicas, test.corrupt), func(t *testing.T) {
			withMovingPartition(t, test.replicas, func(t *testing.T, m *movingPartition) {
				m.awaitSettled(test.replicas...) // with a second batch, which every replica has
				topic := m.topic()
				m.stopAll()
				for _, i := range test.corrupt {
					corruptBatch(t, m.fs[i], topic, 1)
				}
				running := []int{0, 1, 2}
				if test.start != "" {
					running = running[:2]
				}
				m.mustRestart(running...)
				m.wantFollowed("`oncemq cluster recover"+test.start+" --execute`", test.commands)
				if m.written = test.records; test.start != "" {
					m.returnEmpty(2)
				}
				m.awaitSettled(test.replicas...)
			})
		})
	}
}

// The last survivor is the only metadata voter, which records no commit index for accept-loss.
func TestCorruptLastSurvivorIsRecovered(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.awaitSettled(1, 2, 3) // with a second batch, which every replica has
		topic := m.topic()
		m.stopAll()
		corruptBatch(t, m.fs[0], topic, 1)
		m.mustRecoverMetadata(0, 2, 3)
		m.restart(0)
		m.wantFollowed("`oncemq cluster recover --execute`", "blocked on 1; corrupt on 1; accept-loss")
		m.written = 1
		m.returnEmpty(1, 2)
		m.awaitSettled(1, 2, 3)
	})
}

// Two replicas have a leader, but the corrupt one can be neither patched nor rebuilt. Once it is
// replaced, the same command changes nothing.
func TestKeepFreesPartitionThatCannotRepairItself(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		c.setFactor(2)
		c.awaitIntactOn(2)
		c.stop(1)
		disk, faults := c.fs[1], new(errfs.Faults)
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Path: filesOf(t, disk, 1, ".log")[1], Errno: syscall.EIO})
		c.fs[1] = errfs.Wrap(disk, faults)
		c.mustRestart(1)
		_ = readAt(c.nodes[1], c.topic, flipFirstRecord(t, disk, 1))
		m := &movingPartition{testCluster: c.testCluster, id: metadata.PartitionID{Topic: c.topic.ID}}
		advice := m.statusAdvice()
		advance(10 * time.Second) // the next attempt to patch is seconds away
		faults.Set()              // the new replica's files have the same names
		m.wantFollowed(advice, "forced on 1")
		c.awaitIntactOn(2)
		c.produce(1)

		keep := adminapi.RecoverArguments{Keep: []adminapi.KeptReplica{{Topic: "payments", Node: 2}}}
		if r, err := adminOf(c.nodes[0]).Recover(t.Context(), keep); err != nil || r.Count != 0 {
			t.Errorf("Recover of an intact partition = %+v, %v, want no change", r, err)
		}
		keep.Keep[0].Node = 3
		_, err := adminOf(c.nodes[0]).Recover(t.Context(), keep)
		wantErrorText(t, err, metadata.ErrCannotRecover, "node 3 has no surviving replica")
	})
}

// A power loss has cost node 3 an acknowledged entry, so it wins no election. One of two replicas
// cannot be rebuilt, and the last survivor has nobody to get the entry from.
func TestReplicaThatLostEntriesIsRecovered(t *testing.T) {
	t.Parallel()
	for _, othersLost := range []bool{false, true} {
		t.Run(fmt.Sprint("others lost: ", othersLost), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := startClusterWith(t, 3, func(cfg *Config) { cfg.Settings.WALBytes = 0 })
				defer c.stopAll()
				m := c.withPartitionOn(2, 3)
				c.powerOff(2, rand.New(rand.NewPCG(1, 1)))
				flipRecord(t, c.fs[2], filesOf(t, c.fs[2], 1, ".log")[0], 1)
				m.restart(2)
				eventually(t, "node 3 knows of its loss", func() bool {
					p, ok := c.nodes[2].Partition(m.id.Topic, 0)
					return ok && p.Status().LostEntries
				})
				if othersLost {
					m.stop(1)
					m.wantFollowed("`oncemq cluster recover --lost 2 --execute`", "forced on 3")
					m.written = 1
					m.returnEmpty(1)
				} else {
					m.wantFollowed("`oncemq cluster recover --execute`", "forced on 2")
				}
				m.awaitSettled(2, 3)
			})
		})
	}
}

// The end of a stopped node's metadata log may hold a recovery that never commits. The other
// replicas then go on, and must not meet a log that accept-loss has changed.
func TestAcceptLossIgnoresUncommittedRecovery(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.awaitSettled(1, 2, 3)
		topic, cfg := m.topic(), m.nodes[1].dir.MetadataConfig()
		m.stopAll()
		corruptBatch(t, m.fs[1], topic, 1)
		state, _, err := statefile.Open(m.fs[1], config.Dir, env(t, m.fs[1], 0).Boot)
		if err != nil {
			t.Fatal(err)
		}
		cfg.FS, cfg.State = m.fs[1], state
		force := &metadata.Force{Survivors: []metadata.Survivor{{PartitionID: m.id, Node: 2, Term: 2}}}
		if err := errors.Join(raftlog.AppendCommand(cfg, metadata.Encode(force)), state.Close()); err != nil {
			t.Fatal(err)
		}
		_, err = offline.DiscardCorrupt(offlineEnv(m.fs[1], 0), config.Dir, "payments", 0, confirmed, confirmed)
		if err == nil || !strings.Contains(err.Error(), "--keep payments/0=2") {
			t.Errorf("DiscardCorrupt = %v, want the advice to repeat the recovery", err)
		}
	})
}

// The disk of node 2 dies before its replicas vote. Its successor takes over the moves.
func TestDiskThatNeverVotedIsReplaced(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1}, func(t *testing.T, m *movingPartition) {
		m.stop(1)
		m.moveTo(2)
		m.returnEmpty(1)
		m.awaitSettled(2)

		m.stop(1) // now it has the only copy
		empty := m.launch(memfs.New(), Config{PeerAddress: m.founders[1], Founders: m.founders})
		defer empty.stop()
		empty.wantWaiting("needs the old disk of node 2")
		m.wantFollowed(empty.waiting.Load().(string), "empty on 1")
		empty.wantNode(2)
	})
}

// The metadata group grows from one voter to three, and a disk dies before it has been promoted.
func TestDiskOfGrowingMetadataGroupIsReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 1)
		defer c.stopAll()
		n, flags := c.nodes[0], Config{PeerAddress: "node2:9192", Join: c.founders}
		topic := c.create(0, newTopic("payments", 1, 1))
		second := c.launch(memfs.New(), flags)
		second.wantNode(2)
		second.stop()
		advance(5 * time.Second)
		third := c.launch(memfs.New(), Config{PeerAddress: "node3:9192", Join: c.founders})
		defer third.stop()
		third.wantNode(3)
		eventually(t, "node 3 votes", func() bool { return slices.Equal(n.moves.metadataVoters(), []int32{1, 3}) })
		second = c.launch(memfs.New(), flags)
		defer second.stop()
		second.wantNode(2)
		awaitVoters(t, n, topic, 1, 3)
	})
}

// While the metadata group exchanges the voter of a replaced disk, a second disk is lost. The
// leader has the entry that ends the joint configuration, and cannot commit it.
func TestRecoverFromLossInJointConfiguration(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		m := c.withPartitionOn(1, 2, 3)
		leader := int(m.current().client.Leader()) - 1
		replaced, second := (leader+1)%3, (leader+2)%3
		n := m.nodes[leader]
		var cut atomic.Bool
		m.stop(second)
		m.fs[second] = errfs.Wrap(m.fs[second], onOp(func(op errfs.Op) {
			if op.Kind != errfs.OpWrite || !strings.Contains(op.Path, datadir.GroupName(metadataGroup)) {
				return
			}
			if time.Sleep(time.Millisecond); n.metadata.Membership().Joint() { // after the leader's turn
				m.net.Isolate(m.founders[second])
				cut.Store(true)
			}
		}))
		m.restart(second)
		m.stop(replaced)
		m.fs[replaced] = memfs.New()
		empty := m.launch(m.fs[replaced], Config{PeerAddress: m.founders[replaced], Founders: m.founders})
		eventually(t, "the joint configuration", cut.Load)
		advance(5 * time.Second)
		empty.stop()
		m.stopAll()

		if _, err := m.recoverMetadata(leader, int32(second+1)); err != nil {
			t.Fatal(err)
		}
		m.mustRestart(leader, replaced)
		if _, err := adminOf(m.nodes[leader]).Recover(t.Context(), lose(int32(second+1))); err != nil {
			t.Fatal(err)
		}
		m.returnEmpty(second)
		m.awaitSettled(1, 2, 3)
		if quorum, _ := m.current().Topics().Placement(metadata.MetadataGroup); len(quorum.Voters) != 3 {
			t.Errorf("metadata voters = %x, want three", quorum.Voters)
		}
	})
}

// A stray file keeps a log from opening, but costs no record.
func TestRefusalNamesStrayFile(t *testing.T) {
	withMovingPartition(t, []int32{1}, func(t *testing.T, m *movingPartition) {
		stray := filepath.Join(config.Dir, datadir.RelativeGroupDir(m.group), "copy.log")
		file, err := m.fs[0].Create(stray)
		mustSucceed(t, err)
		mustSucceed(t, file.Close())
		if refusal := m.acceptLoss(0); !strings.Contains(refusal, `copy.log" is not a file of the log: move it`) {
			t.Errorf("refusal = %q, want the advice to move the file", refusal)
		}
		m.stop(0)
		mustSucceed(t, m.fs[0].Remove(stray))
		m.restart(0)
		m.write()
	})
}
