package node

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/keymodel"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// keyedTopic is a compacted topic of one partition, and what was written to it.
type keyedTopic struct {
	t     *testing.T
	topic *metadata.Topic
	id    batch.ProducerID
	model keymodel.Model
	rng   *rand.Rand
	last  keymodel.Update
}

func newKeyedTopic(t *testing.T, n *Node, replicas ...int32) *keyedTopic {
	t.Helper()
	topic, err := n.CreateTopic(t.Context(), NewTopic{
		Name: "state", Partitions: -1, Replication: -1, Assignment: [][]int32{replicas},
		Settings: map[string]string{"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"},
	}, false)
	if err != nil {
		t.Fatal(err)
	}
	return &keyedTopic{t: t, topic: topic, id: producerID(t, n), rng: rand.New(rand.NewPCG(1, 2))}
}

// send submits the latest batch to a leader, for the first time or again.
func (k *keyedTopic) send(n *Node) {
	k.t.Helper()
	b, d := bytes.Clone(k.last.Bytes), make(done, 1)
	h, _ := batch.CheckProduce(b)
	submit(k.t, n, k.topic, &partition.Submission{Batch: b, Header: h, Done: d, Acks: -1})
	if a := <-d; a.Err != nil || k.model.Acknowledge(k.last, a.Base) != nil {
		k.t.Fatalf("batch for offset %d: %+v", k.last.Base, a)
	}
}

func (k *keyedTopic) write(n *Node, batches int) {
	k.t.Helper()
	for range batches {
		k.last = k.model.Next(k.rng, k.id, 10, 20, time.Now())
		k.send(n)
	}
}

// awaitCompacted waits until all records of these nodes are in their prefixes only, and checks
// them.
func (k *keyedTopic) awaitCompacted(nodes ...*Node) {
	k.t.Helper()
	for _, n := range nodes {
		var p *partition.Replica
		eventually(k.t, "a compacted replica", func() (open bool) {
			p, open = n.Partition(k.topic.ID, 0)
			return open && p.Status().Offline == nil && p.Segments().FirstOffset() == k.model.End() && p.Cleaning().CleanPoint == k.model.End()
		})
		var scan keymodel.Scan
		store := n.repair.logs.get(1).log.Prefix()
		err := store.EachBatch(0, k.model.End(), func(_ batch.Header, data []byte) error { return scan.Add(data) })
		if _, wrong := k.model.Check(&scan); err != nil || wrong != nil || scan.Next != k.model.End() || scan.Removed() == 0 || p.Status().LogStart != 0 {
			k.t.Fatalf("node %d has offsets %d to %d of %d without %d records: %v",
				n.NodeID(), p.Status().LogStart, scan.Next, k.model.End(), scan.Removed(), errors.Join(err, wrong))
		}
	}
}

// runCompacted runs test on three nodes with a compacted partition, which node 1 leads.
func runCompacted(t *testing.T, test func(c *corruptible, k *keyedTopic)) {
	t.Helper()
	inBubble(t, func(t *testing.T) {
		c := &corruptible{testCluster: startClusterWith(t, 3, func(cfg *Config) {
			cfg.Settings.CleanerBackoff, cfg.Settings.LeaderBalanceInterval = time.Second, 2*time.Second
			scrubOften(cfg)
		})}
		defer c.stopAll()
		k := newKeyedTopic(t, c.nodes[0], 1, 2, 3)
		c.topic = k.topic
		c.awaitLeader(0)
		k.write(c.nodes[0], 20)
		k.awaitCompacted(c.nodes...)
		test(c, k)
	})
}

func flipPrefix(t *testing.T, fs vfs.FS) {
	t.Helper()
	rewriteFile(t, fs, filesOf(t, fs, 1, ".prefix")[0], func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
}

func removeFirst(t *testing.T, fs vfs.FS, suffix string) {
	t.Helper()
	if err := fs.Remove(filesOf(t, fs, 1, suffix)[0]); err != nil {
		t.Fatal(err)
	}
}

func TestReplicaWithCorruptPrefixIsRebuilt(t *testing.T) {
	t.Parallel()
	whileDown := func(c *corruptible, corrupt func()) {
		c.stop(0)
		if corrupt(); c.start(0) != nil {
			c.t.Fatal("node 1 does not start")
		}
	}
	for name, corrupt := range map[string]func(c *corruptible, k *keyedTopic){
		"bad block, found by a read": func(c *corruptible, k *keyedTopic) {
			if flipPrefix(c.t, c.fs[0]); !errors.Is(readAt(c.nodes[0], c.topic, 0), partition.ErrCorrupt) {
				c.t.Fatal("the read has not failed")
			}
			c.awaitFaults(nil, []int32{1})
			c.awaitLeader(1, 2)
		},
		"missing file, found by the scrubber": func(c *corruptible, _ *keyedTopic) { removeFirst(c.t, c.fs[0], ".prefix") },
		"stale manifest, found at the start": func(c *corruptible, k *keyedTopic) {
			old := contents(c.t, c.fs[0], 1, prefix.ManifestName)[0]
			k.write(c.nodes[0], 5)
			k.awaitCompacted(c.nodes...)
			whileDown(c, func() {
				rewriteFile(c.t, c.fs[0], filesOf(c.t, c.fs[0], 1, prefix.ManifestName)[0], func([]byte) []byte { return old })
			})
		},
		"bad entry that the others have compacted": func(c *corruptible, k *keyedTopic) {
			k.write(c.nodes[0], 5)
			whileDown(c, func() {
				logs := filesOf(c.t, c.fs[0], 1, ".log")
				rewriteFile(c.t, c.fs[0], logs[len(logs)-1], func(b []byte) []byte { b[bytes.Index(b, []byte("    "))] ^= 1; return b })
				leader := c.leader(c.topic, 0)
				k.awaitCompacted(c.nodes[3-leader])
				eventually(c.t, "a leadership transfer", func() bool { // a leader keeps segments for node 1
					p, _ := c.nodes[leader].Partition(c.topic.ID, 0)
					p.TransferLeadership(c.replicaID(3 - leader))
					return !p.Status().Ready
				})
				k.awaitCompacted(c.nodes[1:]...)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			runCompacted(t, func(c *corruptible, k *keyedTopic) {
				corrupt(c, k)
				c.awaitRebuilt(0)
				k.awaitCompacted(c.nodes...)
				c.awaitLeader(0)
				k.send(c.nodes[0]) // a retry, whose original is in the prefix
			})
		})
	}
}

// Each of three corrupt replicas may have the only copy of some records.
func TestCorruptPrefixIsRebuiltOnlyFromIntactOne(t *testing.T) {
	runCompacted(t, func(c *corruptible, k *keyedTopic) {
		for _, fs := range c.fs {
			flipPrefix(c.t, fs)
		}
		c.awaitFaults(nil, []int32{1, 2, 3})
		advance(20 * time.Second)
		for i := range c.nodes {
			if c.replicaID(i) != replicaOn(int32(i+1)) {
				c.t.Fatalf("node %d was rebuilt", i+1)
			}
		}
		flipPrefix(c.t, c.fs[2]) // its read error was transient
		eventually(c.t, "two rebuilds", func() bool { return c.replicaID(0) != replicaOn(1) && c.replicaID(1) != replicaOn(2) })
		awaitVoters(c.t, c.nodes[0], c.topic, 3, 3)
		if k.awaitCompacted(c.nodes...); c.replicaID(2) != replicaOn(3) {
			c.t.Error("the intact replica was rebuilt")
		}
	})
}

func TestScrubberRewritesLostManifest(t *testing.T) {
	runCompacted(t, func(c *corruptible, k *keyedTopic) {
		removeFirst(c.t, c.fs[1], prefix.ManifestName)
		eventually(c.t, "a finding", func() bool { return c.nodes[1].RepairStats().ScrubFindings > 0 })
		if c.stop(1); c.start(1) != nil {
			c.t.Fatal("node 2 does not start")
		}
		if k.awaitCompacted(c.nodes[1]); c.replicaID(1) != replicaOn(2) {
			c.t.Error("the replica was rebuilt")
		}
	})
}

// reassign starts to move partition 0 of a topic, once any earlier move has ended.
func reassign(t testing.TB, n *Node, topic *metadata.Topic, nodes ...int32) {
	t.Helper()
	id := metadata.PartitionID{Topic: topic.ID}
	eventually(t, "a reassignment", func() bool {
		p, _ := n.Topics().Placement(id)
		return p.Settled() && adminOf(n).Reassign(t.Context(), []metadata.Move{{PartitionID: id, Nodes: nodes, Revision: p.Revision, Pinned: true}}) == nil
	})
}

// The partition starts on a single node, grows to three replicas, loses each disk in turn, and
// moves to a fourth node.
func TestCompactedPartitionOutlivesAllItsDisks(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &testCluster{t: t, net: memnet.New(), nodes: make([]*Node, 4)}
		defer c.stopAll()
		addresses := []string{"a:9192", "b:9192", "c:9192", "d:9192"}
		launch := func(i int, flags Config) {
			flags.PeerAddress = addresses[i]
			s := c.launch(memfs.New(), flags)
			t.Cleanup(s.cancel)
			c.set(i, s.wantNode(int32(i+1)))
		}
		var k *keyedTopic
		moveTo := func(nodes ...int32) {
			reassign(t, c.nodes[0], k.topic, nodes...)
			awaitVoters(t, c.nodes[0], k.topic, 3, 3)
		}
		launch(0, Config{Founders: addresses[:1]})
		k = newKeyedTopic(t, c.nodes[0], 1)
		k.write(c.nodes[0], 20)
		k.awaitCompacted(c.nodes[0])
		launch(1, Config{Join: addresses[:1]})
		launch(2, Config{Join: addresses[:1]})
		moveTo(1, 2, 3)
		for i := range 3 {
			k.awaitCompacted(c.nodes[:3]...)
			c.net.Isolate(addresses[i])
			c.stop(i)
			launch(i, Config{Join: slices.Delete(slices.Clone(addresses[:3]), i, i+1), NodeID: int32(i + 1)})
			awaitVoters(t, c.nodes[i], k.topic, 3, 3)
		}
		launch(3, Config{Join: addresses[:1]})
		moveTo(4, 2, 3)
		k.awaitCompacted(c.nodes[1:]...)
		var leader *Node
		eventually(t, "a leader", func() bool {
			return slices.ContainsFunc(c.nodes[1:], func(n *Node) bool {
				p, _ := n.Partition(k.topic.ID, 0)
				leader = n
				return p.Status().Ready
			})
		})
		k.send(leader)
	})
}
