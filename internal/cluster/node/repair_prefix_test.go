//go:build integration

package node_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/keymodel"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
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

func newKeyedTopic(t *testing.T, n *nodetest.Node, replicas ...int32) *keyedTopic {
	t.Helper()
	topic, err := n.CreateTopic(t.Context(), node.NewTopic{
		Name: "state", Partitions: -1, Replication: -1, Assignment: [][]int32{replicas},
		Settings: map[string]string{"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"},
	}, false)
	if err != nil {
		t.Fatal(err)
	}
	return &keyedTopic{t: t, topic: topic, id: nodetest.ProducerID(t, n), rng: rand.New(rand.NewPCG(1, 2))}
}

// send submits the latest batch to a leader, for the first time or again.
func (k *keyedTopic) send(n *nodetest.Node) {
	k.t.Helper()
	b, d := bytes.Clone(k.last.Bytes), make(nodetest.Acks, 1)
	h, _ := batch.CheckProduce(b)
	nodetest.Submit(k.t, n, k.topic, &partition.Submission{Batch: b, Header: h, Done: d, Acks: -1})
	if a := <-d; a.Err != nil || k.model.Acknowledge(k.last, a.Base) != nil {
		k.t.Fatalf("batch for offset %d: %+v", k.last.Base, a)
	}
}

func (k *keyedTopic) write(n *nodetest.Node, batches int) {
	k.t.Helper()
	for range batches {
		k.last = k.model.Next(k.rng, k.id, 10, 20, time.Now())
		k.send(n)
	}
}

// awaitCompacted waits until all records of these nodes are in their prefixes only, and checks
// them.
func (k *keyedTopic) awaitCompacted(nodes ...*nodetest.Node) {
	k.t.Helper()
	for _, n := range nodes {
		var p *partition.Replica
		nodetest.Eventually(k.t, "a compacted replica", func() (open bool) {
			p, open = n.Partition(k.topic.ID, 0)
			return open && p.Status().Offline == nil && p.Segments().FirstOffset() == k.model.End() && p.Cleaning().CleanPoint == k.model.End()
		})
		var scan keymodel.Scan
		store := n.StoredLog(1).Prefix()
		err := store.EachBatch(0, k.model.End(), func(_ batch.Header, data []byte) error { return scan.Add(data) })
		if _, wrong := k.model.Check(&scan); err != nil || wrong != nil || scan.Next != k.model.End() || scan.Removed() == 0 || p.Status().LogStart != 0 {
			k.t.Fatalf("node %d has offsets %d to %d of %d without %d records: %v",
				n.NodeID(), p.Status().LogStart, scan.Next, k.model.End(), scan.Removed(), errors.Join(err, wrong))
		}
	}
}

// runCompacted runs test on three nodes with a compacted partition, which node 1 leads.
func runCompacted(t *testing.T, test func(c *nodetest.Corruptible, k *keyedTopic)) {
	t.Helper()
	nodetest.InBubble(t, func(t *testing.T) {
		c := &nodetest.Corruptible{Cluster: nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
			cfg.Settings.CleanerBackoff, cfg.Settings.LeaderBalanceInterval = time.Second, 2*time.Second
			nodetest.ScrubOften(cfg)
		})}
		defer c.StopAll()
		k := newKeyedTopic(t, c.Node(1), 1, 2, 3)
		c.Topic = k.topic
		c.AwaitLeader(1)
		k.write(c.Node(1), 20)
		k.awaitCompacted(c.Nodes()...)
		test(c, k)
	})
}

func flipPrefix(t *testing.T, fs vfs.FS) {
	t.Helper()
	nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, 1, ".prefix")[0], func(b []byte) []byte {
		b[len(b)/2] ^= 1
		return b
	})
}

func TestReplicaWithCorruptPrefixIsRebuilt(t *testing.T) {
	t.Parallel()
	whileDown := func(c *nodetest.Corruptible, corrupt func()) {
		c.Stop(1)
		if corrupt(); c.Start(1) != nil {
			c.T.Fatal("node 1 does not start")
		}
	}
	for name, corrupt := range map[string]func(c *nodetest.Corruptible, k *keyedTopic){
		"bad block, found by a read": func(c *nodetest.Corruptible, k *keyedTopic) {
			if flipPrefix(c.T, c.Disk(1)); !errors.Is(nodetest.ReadAt(c.Node(1), c.Topic, 0), partition.ErrCorrupt) {
				c.T.Fatal("the read has not failed")
			}
			c.AwaitFaults(nil, []int32{1})
			c.AwaitLeader(2, 3)
		},
		"missing file, found by the scrubber": func(c *nodetest.Corruptible, _ *keyedTopic) {
			nodetest.RemoveFirst(c.T, c.Disk(1), ".prefix")
		},
		"stale manifest, found at the start": func(c *nodetest.Corruptible, k *keyedTopic) {
			old := nodetest.Contents(c.T, c.Disk(1), 1, prefix.ManifestName)[0]
			k.write(c.Node(1), 5)
			k.awaitCompacted(c.Nodes()...)
			whileDown(c, func() {
				nodetest.RewriteFile(c.T, c.Disk(1), nodetest.FilesOf(c.T, c.Disk(1), 1, prefix.ManifestName)[0], func([]byte) []byte {
					return old
				})
			})
		},
		"bad entry that the others have compacted": func(c *nodetest.Corruptible, k *keyedTopic) {
			k.write(c.Node(1), 5)
			whileDown(c, func() {
				logs := nodetest.FilesOf(c.T, c.Disk(1), 1, ".log")
				nodetest.RewriteFile(c.T, c.Disk(1), logs[len(logs)-1], func(b []byte) []byte {
					b[bytes.Index(b, []byte("    "))] ^= 1
					return b
				})
				leader := c.Leader(c.Topic, 0)
				k.awaitCompacted(c.Node(nodetest.ThirdNode(1, leader)))
				nodetest.Eventually(c.T, "a leadership transfer", func() bool { // a leader keeps segments for node 1
					p, _ := c.Node(leader).Partition(c.Topic.ID, 0)
					p.TransferLeadership(replicaID(c, nodetest.ThirdNode(1, leader)))
					return !p.Status().Ready
				})
				k.awaitCompacted(c.Nodes(nodetest.IDs(2, c.Size())...)...)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			runCompacted(t, func(c *nodetest.Corruptible, k *keyedTopic) {
				corrupt(c, k)
				c.AwaitRebuilt(1)
				k.awaitCompacted(c.Nodes()...)
				c.AwaitLeader(1)
				k.send(c.Node(1)) // a retry, whose original is in the prefix
			})
		})
	}
}

// Each of three corrupt replicas may have the only copy of some records.
func TestCorruptPrefixIsRebuiltOnlyFromIntactOne(t *testing.T) {
	runCompacted(t, func(c *nodetest.Corruptible, k *keyedTopic) {
		for _, fs := range c.Disks() {
			flipPrefix(c.T, fs)
		}
		c.AwaitFaults(nil, []int32{1, 2, 3})
		nodetest.Advance(20 * time.Second)
		for _, id := range c.IDs() {
			if replicaID(c, id) != replicaOn(id) {
				c.T.Fatalf("node %d was rebuilt", id)
			}
		}
		flipPrefix(c.T, c.Disk(3)) // its read error was transient
		nodetest.Eventually(c.T, "two rebuilds", func() bool {
			return replicaID(c, 1) != replicaOn(1) && replicaID(c, 2) != replicaOn(2)
		})
		awaitVoters(c.T, c.Node(1), c.Topic, 3, 3)
		if k.awaitCompacted(c.Nodes()...); replicaID(c, 3) != replicaOn(3) {
			c.T.Error("the intact replica was rebuilt")
		}
	})
}

func TestScrubberRewritesLostManifest(t *testing.T) {
	runCompacted(t, func(c *nodetest.Corruptible, k *keyedTopic) {
		nodetest.RemoveFirst(c.T, c.Disk(2), prefix.ManifestName)
		nodetest.Eventually(c.T, "a finding", func() bool { return c.Node(2).RepairStats().ScrubFindings > 0 })
		if c.Stop(2); c.Start(2) != nil {
			c.T.Fatal("node 2 does not start")
		}
		if k.awaitCompacted(c.Node(2)); replicaID(c, 2) != replicaOn(2) {
			c.T.Error("the replica was rebuilt")
		}
	})
}

// The partition starts on a single node, grows to three replicas, loses each disk in turn, and
// moves to a fourth node.
func TestCompactedPartitionOutlivesAllItsDisks(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 4)
		defer c.StopAll()
		addresses := []string{"a:9192", "b:9192", "c:9192", "d:9192"}
		launch := func(id int32, flags node.Config) {
			flags.PeerAddress = addresses[id-1]
			s := c.Launch(memfs.New(), flags)
			t.Cleanup(s.Cancel)
			c.Set(id, s.WantNode(id))
		}
		var k *keyedTopic
		moveTo := func(nodes ...int32) {
			nodetest.Reassign(t, c.Node(1), k.topic, nodes...)
			awaitVoters(t, c.Node(1), k.topic, 3, 3)
		}
		launch(1, node.Config{Founders: addresses[:1]})
		k = newKeyedTopic(t, c.Node(1), 1)
		k.write(c.Node(1), 20)
		k.awaitCompacted(c.Node(1))
		launch(2, node.Config{Join: addresses[:1]})
		launch(3, node.Config{Join: addresses[:1]})
		moveTo(1, 2, 3)
		for _, id := range nodetest.IDs(1, 3) {
			k.awaitCompacted(c.Nodes(1, 2, 3)...)
			c.Net.Isolate(addresses[id-1])
			c.Stop(id)
			launch(id, node.Config{Join: slices.Delete(slices.Clone(addresses[:3]), int(id-1), int(id)), NodeID: id})
			awaitVoters(t, c.Node(id), k.topic, 3, 3)
		}
		launch(4, node.Config{Join: addresses[:1]})
		moveTo(4, 2, 3)
		k.awaitCompacted(c.Nodes(nodetest.IDs(2, c.Size())...)...)
		var leader *nodetest.Node
		nodetest.Eventually(t, "a leader", func() bool {
			return slices.ContainsFunc(c.Nodes(nodetest.IDs(2, c.Size())...), func(n *nodetest.Node) bool {
				p, _ := n.Partition(k.topic.ID, 0)
				leader = n
				return p.Status().Ready
			})
		})
		k.send(leader)
	})
}
