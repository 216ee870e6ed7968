package nodetest

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const (
	// TightLowWater is the low-water mark of a TightCluster's disks, in bytes.
	TightLowWater = 256 << 10
	// TightDead is a TightCluster's node.dead.ms.
	TightDead = 20 * time.Second

	tightDiskBytes = 8 << 20
	// TightMargin is the copy margin of such a disk.
	TightMargin = tightDiskBytes / 20
)

// TightCluster has small disks, and fails its test if a write takes one near its low-water mark.
type TightCluster struct {
	*Corruptible
	fillers []*DiskFiller
	crowded []atomic.Int64
}

// Filler returns the other program on a node's disk.
func (c *TightCluster) Filler(id int32) *DiskFiller { return c.fillers[id-1] }

// Crowded holds the free bytes that a write near the low-water mark has left on a node, or 0.
func (c *TightCluster) Crowded(id int32) *atomic.Int64 { return &c.crowded[id-1] }

// RunTight runs a parallel test on a TightCluster. configure may be nil.
func RunTight(t *testing.T, nodes int, configure func(*node.Config), test func(c *TightCluster)) {
	t.Helper()
	InBubble(t, func(t *testing.T) {
		cluster := StartClusterWith(t, nodes, func(cfg *node.Config) {
			cfg.Settings.DiskLowWaterBytes = TightLowWater
			cfg.Settings.WALBytes = 0
			cfg.Settings.NodeDead = TightDead
			cfg.Settings.CleanerBackoff = time.Second
			if configure != nil {
				configure(cfg)
			}
		})

		c := &TightCluster{Corruptible: &Corruptible{Cluster: cluster}, crowded: make([]atomic.Int64, nodes)}
		c.StopAll()
		for _, id := range IDs(1, nodes) {
			c.shrinkDisk(id)
		}
		c.StartAll()
		defer c.StopAll()

		test(c)

		for _, id := range c.IDs() {
			if free := c.Crowded(id).Load(); free != 0 {
				t.Errorf("node %d was left with %d free bytes, and its low-water mark is %d", id, free, TightLowWater)
			}
		}
	})
}

// SlowCopies makes the copy of 1 MiB take half a minute.
func SlowCopies(cfg *node.Config) { cfg.Settings.CatchUpRate = 32 << 10 }

func (c *TightCluster) shrinkDisk(id int32) {
	mem := c.Disk(id).(*memfs.FS)
	mem.SetCapacity(tightDiskBytes)
	c.fillers = append(c.fillers, &DiskFiller{Mem: mem})
	c.SetDisk(id, errfs.Wrap(mem, OnOp(func(errfs.Op) {
		if free, _, _ := mem.Space("/"); free < TightLowWater+TightMargin/2 {
			c.Crowded(id).Store(max(free, 1))
		}
	})))
}

// LeaveRoom lets another program fill the disk of a node, up to room bytes above the copy margin.
func (c *TightCluster) LeaveRoom(id int32, room int64) {
	c.Filler(id).Fill(c.T, TightLowWater+TightMargin+room)
	Advance(time.Second)
}

// Load creates a topic with one partition of 1 MiB.
func (c *TightCluster) Load(name string, nodes ...int32) *metadata.Topic {
	c.T.Helper()
	topic := c.Create(1, node.NewTopic{Name: name, Assignment: [][]int32{nodes}})
	c.Append(topic, 64)
	return topic
}

// Append stores batches of 16 KiB with acks=all.
func (c *TightCluster) Append(topic *metadata.Topic, batches int) {
	c.T.Helper()
	leader := c.Node(c.Leader(topic, 0))
	id := ProducerID(c.T, leader)
	for sequence := range batch.Sequence(batches) {
		d := make(Acks, 1)
		s := SubmissionOf(c.T, id, sequence, d, Text16KiB)
		s.Acks = -1
		Submit(c.T, leader, topic, s)
		if a := Await(c.T, d); a.Err != nil {
			c.T.Fatalf("produce to %s: %v", topic.Name, a.Err)
		}
	}
}

// PlacementOf returns the placement of a topic's partition 0, as node 1 knows it.
func (c *TightCluster) PlacementOf(topic *metadata.Topic) metadata.Placement {
	p, _ := c.Node(1).Topics().Placement(metadata.PartitionID{Topic: topic.ID})
	return p
}

// AwaitOn waits until a topic's partition 0 has settled on exactly these nodes.
func (c *TightCluster) AwaitOn(topic *metadata.Topic, nodes ...int32) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprint(topic.Name, " to settle on nodes ", nodes), func() bool {
		p := c.PlacementOf(topic)
		return p.Settled() && slices.Equal(metadata.NodesOf(p.Voters), nodes)
	})
}

// AwaitMove waits until a topic's partition 0 has a learner.
func (c *TightCluster) AwaitMove(topic *metadata.Topic) {
	c.T.Helper()
	Eventually(c.T, "a move", func() bool { return len(c.PlacementOf(topic).Learners) > 0 })
}
