package node

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// corruptible is a cluster with one partition of three replicas and several sealed segments.
type corruptible struct {
	*testCluster
	topic *metadata.Topic
	id    batch.ProducerID
	next  int32 // sequence and offset of the next batch
}

// runCorruptible runs test on a cluster in which node 1 is the preferred and actual leader.
func runCorruptible(t *testing.T, test func(t *testing.T, c *corruptible)) {
	t.Helper()
	runCorruptibleWith(t, func(*Config) {}, test)
}

// runCorruptibleWith is runCorruptible with changes to the configuration.
func runCorruptibleWith(t *testing.T, configure func(*Config), test func(t *testing.T, c *corruptible)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &corruptible{testCluster: startClusterWith(t, 3, configure)}
		c.stopAll()
		c.logs = make([]logtest.Buffer, 3)
		c.configure = func(cfg *Config) {
			cfg.Settings.SegmentEntries, cfg.Settings.LeaderBalanceInterval = 8, 2*time.Second
			configure(cfg)
		}
		c.startAll()
		defer c.stopAll()
		c.topic = c.create(0, NewTopic{Name: "payments", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3}}})
		c.id = producerID(t, c.nodes[0])
		c.awaitLeader(0)
		c.produce(30)
		advance(time.Second)
		test(t, c)
	})
}

func (c *corruptible) awaitLeader(nodes ...int) {
	c.t.Helper()
	eventually(c.t, fmt.Sprint("a leader among ", nodes), func() bool { return slices.Contains(nodes, c.leader(c.topic, 0)) })
}

func (c *corruptible) produce(count int) {
	c.t.Helper()
	for range count {
		if a := produceAt(c.t, c.nodes[c.leader(c.topic, 0)], c.topic, 0, c.id, c.next); a.Err != nil || int32(a.Base) != c.next {
			c.t.Fatalf("batch %d: %+v", c.next, a)
		}
		c.next++
	}
}

// flipFirstRecord corrupts or restores the first batch of segment k of Raft group 1, and returns
// its offset.
func flipFirstRecord(t *testing.T, fs vfs.FS, k int) (offset batch.Offset) {
	t.Helper()
	rewriteFile(t, fs, filesOf(t, fs, 1, ".log")[k], func(b []byte) []byte {
		at := bytes.Index(b, []byte("ecord")) - 1
		h, _ := batch.ParseHeader(b[at-batch.HeaderSize:])
		b[at], offset = b[at]^1, h.BaseOffset
		return b
	})
	return offset
}

func readAt(n *Node, topic *metadata.Topic, offset batch.Offset) error {
	p, _ := n.Partition(topic.ID, 0)
	_, err := p.Read(nil, offset, 1, true)
	return err
}

// corruptLeader corrupts segment k on the leader's disk and lets a read find it.
func (c *corruptible) corruptLeader(disks []vfs.FS, k int) {
	c.t.Helper()
	leader := c.leader(c.topic, 0)
	if err := readAt(c.nodes[leader], c.topic, flipFirstRecord(c.t, disks[leader], k)); !errors.Is(err, partition.ErrCorrupt) {
		c.t.Fatalf("read of the corrupt batch = %v, want ErrCorrupt", err)
	}
}

// failPatches makes the writes to the sealed segments of node i fail, so that their corruption
// stays. The node must be stopped.
func (c *corruptible) failPatches(i int) {
	logs := filesOf(c.t, c.fs[i], 1, ".log")
	faults := new(errfs.Faults)
	var sealed []errfs.Fault
	for _, name := range logs[:len(logs)-1] {
		sealed = append(sealed, errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Path: name, Errno: syscall.EIO})
	}
	faults.Set(sealed...)
	c.fs[i] = errfs.Wrap(c.fs[i], faults)
}

// restartUnpatchable restarts all nodes with failPatches, and waits until node 1 leads.
func (c *corruptible) restartUnpatchable() (disks []vfs.FS) {
	c.stopAll()
	disks = slices.Clone(c.fs)
	for i := range c.fs {
		c.failPatches(i)
	}
	c.startAll()
	c.awaitLeader(0)
	c.awaitInSync(2)
	return disks
}

// awaitFaults waits until every running node lists these node IDs, and counts its own corruption.
func (c *corruptible) awaitFaults(offline, corrupt []int32) {
	c.t.Helper()
	eventually(c.t, fmt.Sprintf("offline replicas %v and corrupt replicas %v", offline, corrupt), func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *Node) bool {
			if n == nil {
				return false
			}
			l := n.Leadership(c.topic, 0)
			return !slices.Equal(l.Offline, offline) || !slices.Equal(l.Corrupt, corrupt) ||
				(n.Stats().CorruptReplicas == 1) != slices.Contains(corrupt, n.NodeID())
		})
	})
}

// wantStableFor checks that the leader does not change for a while.
func (c *corruptible) wantStableFor(d time.Duration) {
	c.t.Helper()
	n := c.nodes[c.leader(c.topic, 0)]
	before := n.Leadership(c.topic, 0)
	advance(d)
	if after := n.Leadership(c.topic, 0); after.Leader != before.Leader || after.Epoch != before.Epoch {
		c.t.Fatalf("leadership changed from %+v to %+v", before, after)
	}
}

// A corrupt leader that can be neither patched nor rebuilt transfers leadership and does not get it
// back, even after a restart, until its file is restored. Meanwhile it follows and votes.
func TestCorruptReplicaAvoidsLeadership(t *testing.T) {
	t.Parallel()
	runCorruptibleWith(t, atVersion1, func(t *testing.T, c *corruptible) {
		disks := c.restartUnpatchable()
		c.corruptLeader(disks, 0)
		c.awaitLeader(1, 2)
		if _, offsets := readAll(t, c.nodes[c.leader(c.topic, 0)], c.topic); len(offsets) != 30 {
			t.Fatalf("the new leader serves %v, want 30 batches", offsets)
		}
		for range 2 {
			c.awaitFaults(nil, []int32{1})
			c.awaitInSync(2)
			if err := c.nodes[2].ElectLeader(t.Context(), c.topic, 0); !errors.Is(err, ErrPreferredNotAvailable) {
				t.Fatalf("ElectLeader = %v, want ErrPreferredNotAvailable", err)
			}
			// A leader that does not know of the fault yet may ask.
			_ = c.nodes[c.leader(c.topic, 0)].transfer(1, 1)
			c.wantStableFor(5 * time.Second)
			c.stop(0)
			if err := c.start(0); err != nil {
				t.Fatal(err)
			}
		}
		c.awaitInSync(2)
		down := c.leader(c.topic, 0)
		c.stop(down)
		c.awaitLeader(3 - down)
		c.produce(1)

		c.stop(0)
		flipFirstRecord(t, disks[0], 0)
		if err := c.start(0); err != nil {
			t.Fatal(err)
		}
		c.awaitFaults(nil, nil)
		c.awaitLeader(0)
	})
}

// With all copies corrupt and beyond patching, the last replica to find out keeps leading.
func TestLeadershipSettlesWhenAllReplicasAreCorrupt(t *testing.T) {
	t.Parallel()
	runCorruptibleWith(t, atVersion1, func(t *testing.T, c *corruptible) {
		disks := c.restartUnpatchable()
		for k := range 2 {
			leader := c.leader(c.topic, 0)
			c.corruptLeader(disks, k)
			c.awaitLeader((leader+1)%3, (leader+2)%3)
		}
		c.corruptLeader(disks, 2)
		c.awaitFaults(nil, []int32{1, 2, 3})
		c.wantStableFor(20 * time.Second)
		c.produce(1)
		c.stop(c.leader(c.topic, 0))
		c.produce(1)
		c.wantStableFor(10 * time.Second)
	})
}

// A leader that cannot read what a follower lacks stays online, and is patched.
func TestCorruptionFoundByCatchUp(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		c.stop(2)
		segments := len(filesOf(t, c.fs[0], 1, ".log"))
		c.produce(30)
		flipFirstRecord(t, c.fs[0], segments+1)
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		c.awaitPatched(0)
		c.awaitInSync(2)
		c.stop(1)
		c.produce(1)
	})
}

// Every node knows of a replica that startup found corrupt, also after its own restart.
func TestOfflineReplicaIsKnownToAllNodes(t *testing.T) {
	t.Parallel()
	runCorruptibleWith(t, atVersion1, func(t *testing.T, c *corruptible) {
		c.stop(1)
		logs := filesOf(t, c.fs[1], 1, ".log")
		rewriteFile(t, c.fs[1], logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		for _, i := range []int{1, 2} {
			if c.nodes[i] != nil {
				c.stop(i)
			}
			if err := c.start(i); err != nil {
				t.Fatal(err)
			}
			c.awaitFaults([]int32{2}, []int32{2})
		}
		eventually(t, "the advice to finalize", func() bool { return c.logs[1].Count("oncemq cluster finalize") > 0 })
		deleteTopic(t, c.nodes[0], "payments")
		c.awaitFaults(nil, nil)
	})
}

// The only replica serves the records around the corruption, and remembers it until the segment is
// restored, deleted or discarded.
func TestUnreplicatedCorruptionIsRememberedUntilGone(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(t *testing.T, fs *memfs.FS, n *Node, topic *metadata.Topic) *Node{
		"restored": func(t *testing.T, fs *memfs.FS, n *Node, _ *metadata.Topic) *Node {
			flipFirstRecord(t, fs, 1)
			advance(verifyInterval)
			return n
		},
		"deleted": func(t *testing.T, _ *memfs.FS, n *Node, topic *metadata.Topic) *Node {
			p, _ := n.Partition(topic.ID, 0)
			if _, err := p.DeleteRecords(t.Context(), 25); err != nil {
				t.Fatal(err)
			}
			return n
		},
		"discarded": func(t *testing.T, fs *memfs.FS, n *Node, _ *metadata.Topic) *Node {
			closeNode(t, n)
			if _, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "payments", 0, confirmed, confirmed); err != nil {
				t.Fatal(err)
			}
			return openWith(t, fs, smallSegments())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs, logs := memfs.New(), new(logtest.Buffer)
				n := openWith(t, fs, smallSegments())
				id, topic := producerID(t, n), create(t, n, "payments", 1)
				for i := range batch.Sequence(30) {
					produce(t, n, topic, id, i)
					synctest.Wait()
				}
				bad := flipFirstRecord(t, fs, 1)
				for offset := range batch.Offset(30) {
					if err := readAt(n, topic, offset); (err != nil) != (offset == bad) {
						t.Errorf("read at %d = %v; only %d is corrupt", offset, err, bad)
					}
				}
				closeNode(t, n)
				n = openWithLog(t, fs, smallSegments(), logs)
				advance(3 * verifyInterval)
				if got := n.Stats().CorruptReplicas; got != 1 || logs.Lines(filepath.Base(filesOf(t, fs, 1, ".log")[1])) != 1 {
					t.Errorf("%d corrupt replicas after a restart, want 1 and one log line:\n%s", got, logs)
				}
				n = end(t, fs, n, topic)
				defer closeNode(t, n)
				advance(time.Second)
				if got, marker := n.Stats().CorruptReplicas, filesOf(t, fs, 1, "corrupt"); got != 0 || len(marker) != 0 {
					t.Errorf("%d corrupt replicas and marker %v, want none", got, marker)
				}
			})
		})
	}
}
