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
	// tightMargin is the copy margin of such a disk.
	tightMargin = tightDiskBytes / 20
)

// TightCluster has small disks, and fails its test if a write takes one near its low-water mark.
type TightCluster struct {
	*Corruptible
	Fillers []*DiskFiller
	// Crowded has the free bytes that such a write has left, for each node.
	Crowded []atomic.Int64
}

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

		c := &TightCluster{Corruptible: &Corruptible{Cluster: cluster}, Crowded: make([]atomic.Int64, nodes)}
		c.StopAll()
		for i := range nodes {
			c.shrinkDisk(i)
		}
		c.StartAll()
		defer c.StopAll()

		test(c)

		for i := range c.Crowded {
			if free := c.Crowded[i].Load(); free != 0 {
				t.Errorf("node %d was left with %d free bytes, and its low-water mark is %d", i+1, free, TightLowWater)
			}
		}
	})
}

// SlowCopies makes the copy of 1 MiB take half a minute.
func SlowCopies(cfg *node.Config) { cfg.Settings.CatchUpRate = 32 << 10 }

func (c *TightCluster) shrinkDisk(i int) {
	mem := c.FS[i].(*memfs.FS)
	mem.SetCapacity(tightDiskBytes)
	c.Fillers = append(c.Fillers, &DiskFiller{Mem: mem})
	c.FS[i] = errfs.Wrap(mem, OnOp(func(errfs.Op) {
		if free, _, _ := mem.Space("/"); free < TightLowWater+tightMargin/2 {
			c.Crowded[i].Store(max(free, 1))
		}
	}))
}

// LeaveRoom lets another program fill the disk of node i, up to room bytes above the copy margin.
func (c *TightCluster) LeaveRoom(i int, room int64) {
	c.Fillers[i].Fill(c.T, TightLowWater+tightMargin+room)
	Advance(time.Second)
}

// Load creates a topic with one partition of 1 MiB.
func (c *TightCluster) Load(name string, nodes ...int32) *metadata.Topic {
	c.T.Helper()
	topic := c.Create(0, node.NewTopic{Name: name, Assignment: [][]int32{nodes}})
	c.Append(topic, 64)
	return topic
}

// Append stores batches of 16 KiB with acks=all.
func (c *TightCluster) Append(topic *metadata.Topic, batches int) {
	c.T.Helper()
	leader := c.Nodes[c.Leader(topic, 0)]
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
	p, _ := c.Nodes[0].Topics().Placement(metadata.PartitionID{Topic: topic.ID})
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
