package node

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// movingPartition is a partition with one idempotent producer, in a cluster at version 2.
type movingPartition struct {
	*testCluster
	id       metadata.PartitionID
	group    seglog.GroupID
	producer batch.ProducerID
	written  batch.Sequence
}

// withMovingPartition runs a test on a cluster of three with a partition on the given nodes.
func withMovingPartition(t *testing.T, nodes []int32, test func(*testing.T, *movingPartition)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{nodes}})
		m := &movingPartition{
			testCluster: c, id: metadata.PartitionID{Topic: topic.ID}, group: seglog.GroupID(topic.Partitions[0].Group),
			producer: producerID(t, c.nodes[0]),
		}
		m.write()
		test(t, m)
	})
}

// current returns a running node with confirmed metadata.
func (m *movingPartition) current() *Node {
	m.t.Helper()
	n := m.nodes[slices.IndexFunc(m.nodes, func(n *Node) bool { return n != nil })]
	if err := n.client.ConfirmRetrying(m.t.Context()); err != nil {
		m.t.Fatal(err)
	}
	return n
}

func (m *movingPartition) topic() *metadata.Topic {
	topic, _ := m.current().Topics().ByID(m.id.Topic)
	return topic
}

func (m *movingPartition) placement() metadata.Placement { return m.topic().Partitions[0].Placement() }

// write retries the latest batch and writes the next one. Both must get their own offsets.
func (m *movingPartition) write() {
	m.t.Helper()
	topic := m.topic()
	for sequence := max(m.written-1, 0); sequence <= m.written; sequence++ {
		eventually(m.t, "an acknowledgment", func() bool {
			p, ok := m.nodes[m.leader(topic, 0)].Partition(topic.ID, 0)
			acks := make(done, 1)
			s := submission(m.t, m.producer, sequence, acks)
			if s.Acks = -1; !ok || p.Submit(s) != nil {
				return false
			}
			ack := <-acks
			if ack.Err == nil && ack.Base != batch.Offset(sequence) {
				m.t.Fatalf("sequence %d is stored at offset %d", sequence, ack.Base)
			}
			if ack.Err == nil && sequence < m.written && ack.Decision.Outcome != dedupe.Duplicate {
				m.t.Fatalf("sequence %d was acknowledged before, but its retry is no duplicate", sequence)
			}
			return ack.Err == nil
		})
	}
	m.written++
}

// moveTo starts a reassignment. Without nodes it cancels one.
func (m *movingPartition) moveTo(nodes ...int32) {
	m.t.Helper()
	move := metadata.Move{PartitionID: m.id, Revision: m.placement().Revision, Nodes: nodes}
	result, err := m.current().client.Propose(m.t.Context(), &metadata.Reassign{Moves: []metadata.Move{move}})
	if err = cmp.Or(err, result.Rejected); err != nil {
		m.t.Fatal(err)
	}
}

// dirs returns the names of the partition's directories on node i, set aside or not.
func (m *movingPartition) dirs(i int) []string {
	return slices.DeleteFunc(groupDirs(m.t, m.fs[i]), func(name string) bool { return !strings.Contains(name, datadir.GroupName(m.group)) })
}

// awaitSettled waits until the partition is on exactly these nodes, and checks that each running
// node has the files, counts and ISR that follow from that.
func (m *movingPartition) awaitSettled(nodes ...int32) {
	m.t.Helper()
	eventually(m.t, fmt.Sprint("the partition is on nodes ", nodes), func() bool {
		p := m.topic().Partitions[0]
		return p.Settled() && slices.Equal(p.Replicas, nodes)
	})
	m.write()
	topic := m.topic()
	for i, n := range m.nodes {
		if n == nil {
			continue
		}
		id, _ := topic.Partitions[0].Placement().On(n.NodeID())
		replicas := min(int(id), 1)
		eventually(m.t, fmt.Sprintf("node %d has %d replicas", i+1, replicas), func() bool {
			p, open := n.Partition(topic.ID, 0)
			return open == (id != 0) && (!open || p.Status().HighWatermark == batch.Offset(m.written)) &&
				n.placer.ReplicaID(m.id) == id && len(m.dirs(i)) == replicas &&
				n.partitionLimit.Available() == n.cfg.PartitionsMax-replicas && n.producers.Load() == int64(replicas)
		})
		eventually(m.t, fmt.Sprintf("node %d sees the ISR", i+1), func() bool {
			l := n.Leadership(topic, 0)
			return l.Ready && len(l.Offline)+len(l.Corrupt) == 0 && slices.Equal(l.InSync, slices.DeleteFunc(slices.Sorted(slices.Values(nodes)),
				func(node int32) bool { return m.nodes[node-1] == nil }))
		})
	}
}

func (m *movingPartition) restart(i int) {
	m.t.Helper()
	if err := m.start(i); err != nil {
		m.t.Fatal(err)
	}
}

// A partition keeps its records and producer state through every kind of move. A replica that
// returns to a node has a higher ID, also after a restart.
func TestPartitionFollowsItsPlacement(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1}, func(t *testing.T, m *movingPartition) {
		first := m.placement().Wanted[0]
		want, _ := readAll(t, m.nodes[0], m.topic())
		for _, nodes := range [][]int32{{2}, {2, 3, 1}, {3, 1}, {2, 3}, {1}} {
			m.moveTo(nodes...)
			m.write()
			m.awaitSettled(nodes...)
		}
		m.stopAll()
		m.startAll()
		m.awaitSettled(1)
		if last := m.placement().Wanted[0]; last <= first {
			t.Errorf("replica ID after the return = %x, want more than %x", last, first)
		}
		if got, offsets := readAll(t, m.nodes[0], m.topic()); !bytes.HasPrefix(got, want) || len(offsets) != int(m.written) {
			t.Errorf("%d batches after the moves, want %d that start with the first one", len(offsets), m.written)
		}
	})
}

// Leader balancing and a shutdown both cover a replica that has moved in.
func TestMovedReplicaGetsAndGivesUpLeadership(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1}, func(t *testing.T, m *movingPartition) {
		m.moveTo(2, 1, 3)
		m.awaitSettled(2, 1, 3)
		topic := m.topic()
		eventually(t, "the preferred replica leads", func() bool { return m.leader(topic, 0) == 1 })
		m.awaitSettled(2, 1, 3)
		if m.nodes[1].Drain(t.Context()); leading(m.nodes[1], topic) > 0 {
			t.Error("the drained node still leads")
		}
	})
}

// Files stay while their replica is unwanted but still a member.
func TestReplicaIsKeptUntilItsTombstone(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1}, func(t *testing.T, m *movingPartition) {
		first := m.placement().Wanted[0]
		m.stop(2)
		m.moveTo(3)
		advance(10 * time.Second)
		m.stop(0)
		m.restart(0)
		m.write()
		if moving := m.nodes[0].Stats().Reassigning; moving != 1 {
			t.Errorf("reassigning partitions = %d, want 1", moving)
		}
		m.moveTo()
		m.awaitSettled(1)
		m.restart(2)
		m.awaitSettled(1)
		if id := m.placement().Wanted[0]; id != first {
			t.Errorf("replica ID after the cancellation = %x, want %x", id, first)
		}
	})
}

// A node that was down deletes the replica that it has lost meanwhile, and creates none that was
// only wanted for a while.
func TestReturningNodeFollowsMissedMoves(t *testing.T) {
	t.Parallel()
	for _, last := range [][]int32{{1, 2}, {1, 2, 3}} {
		t.Run(fmt.Sprint(last), func(t *testing.T) {
			withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
				m.awaitSettled(1, 2, 3)
				m.stop(2)
				m.moveTo(1, 2)
				m.awaitSettled(1, 2)
				m.moveTo(1, 2, 3)
				padMetadata(t, m.nodes[0])
				m.moveTo(1, 2)
				m.awaitSettled(1, 2)
				m.moveTo(last...)
				created := 0
				m.fs[2] = errfs.Wrap(m.fs[2], onOp(func(op errfs.Op) {
					if op.Kind == errfs.OpMkdirAll && strings.Contains(op.Path, datadir.GroupName(m.group)) {
						created++
					}
				}))
				m.restart(2)
				m.awaitSettled(last...)
				if m.stop(2); created != len(last)-2 {
					t.Errorf("%d directories were created, want %d", created, len(last)-2)
				}
			})
		})
	}
}

// A rebuild waits for a majority of the others, and keeps the old files until the new replica
// votes.
func TestRebuildSetsReplicaAside(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.stop(2)
		var setAside atomic.Bool
		creating := make(chan struct{})
		m.fs[2] = errfs.Wrap(m.fs[2], onOp(func(op errfs.Op) {
			if strings.Contains(op.Path, ".aside") {
				setAside.Store(true)
			} else if op.Kind == errfs.OpCreate && strings.Contains(op.Path, datadir.GroupName(m.group)) && setAside.Load() {
				<-creating
			}
		}))
		m.restart(2)
		m.awaitSettled(1, 2, 3)
		n, old := m.nodes[2], m.nodes[2].placer.ReplicaID(m.id)
		m.stop(1)
		advance(time.Second)
		n.moves.rebuilds.request(m.id, errors.New("test"))
		if advance(10 * time.Second); !m.placement().Settled() || n.placer.ReplicaID(m.id) != old {
			t.Fatal("the replica was given up while another one was down")
		}
		m.restart(1)
		eventually(t, "the directory is set aside", func() bool { return len(m.dirs(2)) == 2 && n.Stats().ReplicasRebuilt == 1 })
		if advance(10 * time.Second); len(m.dirs(2)) != 2 || m.placement().Settled() {
			t.Errorf("directories %v while the new replica cannot vote, want the old one too", m.dirs(2))
		}
		close(creating)
		m.awaitSettled(1, 2, 3)
		if stats := n.Stats(); stats.ReplicasRebuilt != 1 || n.MissingRedundancy() != "" {
			t.Errorf("rebuilt = %d, missing redundancy %q, want 1 and none", stats.ReplicasRebuilt, n.MissingRedundancy())
		}
	})
}

// A node that catches up from a metadata snapshot never sees the move, only that its replica is
// gone.
func TestTombstoneArrivesInMetadataSnapshot(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.configure = func(cfg *Config) { cfg.Settings.SegmentEntries = 16 }
		m.stopAll()
		m.startAll()
		m.stop(2)
		m.moveTo(1, 2)
		m.awaitSettled(1, 2)
		for topic, i := m.topic(), 0; i < 60; i++ {
			if err := m.nodes[0].AlterTopic(t.Context(), topic, set(map[string]string{"retention.ms": fmt.Sprint(1<<30 + i)})); err != nil {
				t.Fatal(err)
			}
		}
		m.stopAll() // the leader would keep the log for node 3
		m.mustRestart(0, 1)
		var installed atomic.Bool
		m.fs[2] = errfs.Wrap(m.fs[2], onOp(func(op errfs.Op) {
			if strings.Contains(op.Path, ".arrived") {
				installed.Store(true)
			}
		}))
		m.restart(2)
		if m.awaitSettled(1, 2); !installed.Load() {
			t.Error("the node caught up without a snapshot")
		}
		m.stop(2)
		if found, err := offline.Inspect(offlineEnv(m.fs[2], 0), config.Dir); err != nil || len(found.Groups) != 1 || len(found.Warnings) > 0 {
			t.Errorf("inspection = %+v, %v, want only the metadata group", found, err)
		}
	})
}

// An emptied disk opens none of its node's earlier replicas, and reports the missing redundancy
// while its new one cannot vote.
func TestReplacedDiskGetsNewReplicas(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		old, _ := m.placement().On(3)
		m.stop(2)
		advance(10 * time.Second)
		creating := make(chan struct{})
		m.fs[2] = errfs.Wrap(memfs.New(), onOp(func(op errfs.Op) {
			if op.Kind == errfs.OpMkdirAll && strings.Contains(op.Path, datadir.GroupName(m.group)) {
				<-creating
			}
		}))
		m.restart(2)
		advance(3 * time.Second)
		n := m.nodes[2]
		if reason := n.MissingRedundancy(); !strings.HasSuffix(reason, "in 1 partition") {
			t.Errorf("missing redundancy = %q, want 1 partition", reason)
		}
		m.write()
		close(creating)
		m.awaitSettled(1, 2, 3)
		eventually(t, "redundancy", func() bool { return n.MissingRedundancy() == "" })
		if id := n.placer.ReplicaID(m.id); id <= old || n.dir.MetadataReplica() <= old {
			t.Errorf("replica IDs %x and %x, want more than %x", id, n.dir.MetadataReplica(), old)
		}
	})
}

// Partitions move to a node that is only a learner of the metadata group, and on from there. They
// share their reports, and do not wait for a partition that has lost its majority.
func TestManyPartitionsMoveAtOnce(t *testing.T) {
	t.Parallel()
	const count = 40
	withMovingPartition(t, []int32{1, 3}, func(t *testing.T, m *movingPartition) {
		m.mustStartAt(3, "node4:9192", m.founders[0])
		topic := m.create(0, NewTopic{Name: "many", Assignment: slices.Repeat([][]int32{{1}}, count)})
		defer m.net.Hold(m.founders[2], m.founders[0])()
		m.moveTo(1, 2)
		for _, node := range []int32{4, 2} {
			n, command := m.current(), &metadata.Reassign{}
			topic, _ = n.Topics().ByID(topic.ID)
			for i, p := range topic.Partitions {
				id := metadata.PartitionID{Topic: topic.ID, Partition: int32(i)}
				command.Moves = append(command.Moves, metadata.Move{PartitionID: id, Revision: p.Placement().Revision, Nodes: []int32{node}})
			}
			before := n.metadata.Applied()
			if result, err := n.client.Propose(t.Context(), command); err != nil || result.Rejected != nil {
				t.Fatal(err, result.Rejected)
			}
			took := eventually(t, "all have moved", func() bool {
				topic, _ = n.Topics().ByID(topic.ID)
				return !slices.ContainsFunc(topic.Partitions, func(p metadata.Partition) bool { return !p.Settled() })
			})
			if entries := n.metadata.Applied() - before; took >= reconcileTimeout || entries >= count {
				t.Errorf("the moves to node %d took %v and %d metadata entries", node, took, entries)
			}
			eventually(t, "the new node leads", func() bool { return leading(m.nodes[node-1], topic) == count })
		}
	})
}

// Metadata that has lost changes may want a replica whose votes this disk no longer has.
func TestOldReplicaIDsAreNeverOpened(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1}, func(t *testing.T, m *movingPartition) {
		n, topic, old := m.nodes[0], m.topic(), m.placement().Wanted[0]
		replaced := placer.New(1, metadata.IncarnationOf(old)+1, placer.NewLimit(1), nil)
		replaced.Add(topic, nil)
		for slot := range replaced.Slots() {
			t.Errorf("a disk that was admitted later is to run a replica of partition %d", slot.Index())
		}
		for _, node := range []int32{2, 1} {
			m.moveTo(node)
			m.awaitSettled(node)
			cfg := n.dir.PartitionConfig(topic, 0)
			cfg.Identity.Replica = old
			if _, err := n.openGroup(cfg, n.env.Logger); !errors.Is(err, datadir.ErrCorrupt) {
				t.Errorf("opening the first replica after a move to node %d: %v, want ErrCorrupt", node, err)
			}
		}
	})
}

// crashDuring cuts the power of node 3 before each change that it makes to the partition's
// directories, each time in a new cluster. After the restart the partition must settle on nodes.
func crashDuring(t *testing.T, change func(*movingPartition), nodes ...int32) {
	t.Parallel()
	for at, crashed := 1, true; crashed; at += crashStride {
		withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
			m.stop(2)
			var mu sync.Mutex
			var image *memfs.FS
			mem, left := m.fs[2].(*memfs.FS), -1
			m.fs[2] = errfs.Wrap(mem, onOp(func(op errfs.Op) {
				changes := slices.Contains([]errfs.Kind{errfs.OpMkdirAll, errfs.OpRename, errfs.OpRemove, errfs.OpSyncDir}, op.Kind)
				mu.Lock()
				defer mu.Unlock()
				if !changes || !strings.Contains(op.Path, groupsName) {
					return
				}
				if left--; left == 0 {
					m.net.Isolate(m.founders[2])
					image = mem.CrashClone(50, rand.New(rand.NewPCG(1, uint64(at))))
				}
			}))
			m.restart(2)
			m.awaitSettled(1, 2, 3)
			old := m.nodes[2].placer.ReplicaID(m.id)
			mu.Lock()
			left = at
			mu.Unlock()
			change(m)
			advance(3 * time.Second)
			mu.Lock()
			crashed, left = image != nil, -1
			mu.Unlock()
			if crashed {
				m.stop(2)
				m.fs[2] = image
				m.boots[2]++
				m.restart(2)
			} else if at < 5 {
				t.Errorf("only %d operations", at-1)
			}
			m.awaitSettled(nodes...)
			if recorded, _ := m.nodes[2].dir.State.Group(m.group); recorded.Live && recorded.Replica <= old || recorded.Replica < old {
				t.Errorf("crash at operation %d: the state file has %+v after replica %x", at, recorded, old)
			}
		})
	}
}

func TestCrashWhileReplicaIsRemoved(t *testing.T) {
	crashDuring(t, func(m *movingPartition) { m.moveTo(1, 2) }, 1, 2)
}

func TestCrashWhileReplicaIsRebuilt(t *testing.T) {
	crashDuring(t, func(m *movingPartition) { m.nodes[2].moves.rebuilds.request(m.id, errors.New("test")) }, 1, 2, 3)
}
