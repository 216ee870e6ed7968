package nodetest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// Corruptible is a cluster with one partition of three replicas and several sealed segments.
type Corruptible struct {
	*Cluster
	Topic *metadata.Topic
	ID    batch.ProducerID
	Next  int32 // sequence and offset of the next batch
}

// RunCorruptible runs test on a cluster in which node 1 is the preferred and actual leader.
func RunCorruptible(t *testing.T, test func(t *testing.T, c *Corruptible)) {
	t.Helper()
	RunCorruptibleWith(t, func(*node.Config) {}, test)
}

// RunCorruptibleWith is RunCorruptible with changes to the configuration.
func RunCorruptibleWith(t *testing.T, configure func(*node.Config), test func(t *testing.T, c *Corruptible)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &Corruptible{Cluster: StartClusterWith(t, 3, configure)}
		c.StopAll()
		c.CollectLogs()
		c.Configure = func(cfg *node.Config) {
			cfg.Settings.SegmentEntries = 8
			cfg.Settings.LeaderBalanceInterval = 2 * time.Second
			configure(cfg)
		}
		c.StartAll()
		defer c.StopAll()

		c.Topic = c.Create(1, node.NewTopic{
			Name: "payments", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3}},
		})
		c.ID = ProducerID(t, c.Node(1))
		c.AwaitLeader(1)
		c.Produce(30)
		Advance(time.Second)
		test(t, c)
	})
}

// AwaitLeader waits until one of these nodes leads the partition.
func (c *Corruptible) AwaitLeader(nodes ...int32) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprint("a leader among ", nodes), func() bool {
		return slices.Contains(nodes, c.Leader(c.Topic, 0))
	})
}

// Produce stores count batches with acks=all, and checks their offsets.
func (c *Corruptible) Produce(count int) {
	c.T.Helper()
	for range count {
		a := ProduceAt(c.T, c.Node(c.Leader(c.Topic, 0)), c.Topic, 0, c.ID, c.Next)
		if a.Err != nil || int32(a.Base) != c.Next {
			c.T.Fatalf("batch %d: %+v", c.Next, a)
		}
		c.Next++
	}
}

// CorruptLeader corrupts segment k on the leader's disk and lets a read find it.
func (c *Corruptible) CorruptLeader(disks map[int32]vfs.FS, k int) {
	c.T.Helper()
	leader := c.Leader(c.Topic, 0)
	err := ReadAt(c.Node(leader), c.Topic, FlipFirstRecord(c.T, disks[leader], k))
	if !errors.Is(err, partition.ErrCorrupt) {
		c.T.Fatalf("read of the corrupt batch = %v, want ErrCorrupt", err)
	}
}

// FailPatches makes the writes to the sealed segments of a node fail, so that their corruption
// stays. The node must be stopped.
func (c *Corruptible) FailPatches(id int32) {
	logs := FilesOf(c.T, c.Disk(id), 1, ".log")
	faults := new(errfs.Faults)
	var sealed []errfs.Fault
	for _, name := range logs[:len(logs)-1] {
		sealed = append(sealed, errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Path: name, Errno: syscall.EIO})
	}

	faults.Set(sealed...)
	c.SetDisk(id, errfs.Wrap(c.Disk(id), faults))
}

// RestartUnpatchable restarts all nodes with FailPatches, and waits until node 1 leads. It returns
// the nodes' disks without the faults.
func (c *Corruptible) RestartUnpatchable() (disks map[int32]vfs.FS) {
	c.StopAll()
	disks = maps.Collect(c.Disks())
	for _, id := range c.IDs() {
		c.FailPatches(id)
	}
	c.StartAll()
	c.AwaitLeader(1)
	Eventually(c.T, "all replicas in sync", func() bool {
		p, open := c.Node(1).Partition(c.Topic.ID, 0)
		return open && len(p.Leadership().InSync) == c.Size()
	})
	return disks
}

// AwaitFaults waits until every running node lists these node IDs, and counts its own corruption.
func (c *Corruptible) AwaitFaults(offline, corrupt []int32) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprintf("offline replicas %v and corrupt replicas %v", offline, corrupt), func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(n *Node) bool {
			if n == nil {
				return false
			}

			l := n.Leadership(c.Topic, 0)
			return !slices.Equal(l.Offline, offline) || !slices.Equal(l.Corrupt, corrupt) ||
				(n.Stats().CorruptReplicas == 1) != slices.Contains(corrupt, n.NodeID())
		})
	})
}

// AwaitIntactOn waits until the partition has settled on a number of nodes, and checks that each of
// them can read every record.
func (c *Corruptible) AwaitIntactOn(replicas int) {
	c.T.Helper()
	var p metadata.Partition
	Eventually(c.T, fmt.Sprint(replicas, " settled replicas"), func() bool {
		p = c.AwaitTopic(1, "payments").Partitions[0]
		return p.Settled() && len(p.Replicas) == replicas
	})
	for _, node := range p.Replicas {
		for offset := range batch.Offset(c.Next) {
			if err := ReadAt(c.Node(node), c.Topic, offset); err != nil {
				c.T.Fatalf("offset %d on node %d, which stays: %v", offset, node, err)
			}
		}
	}
}

// SetFactor starts to change the topic's replication factor.
func (c *Corruptible) SetFactor(factor int) {
	c.T.Helper()
	moves, err := c.Node(1).Admin.PlanReplicationFactor(c.T.Context(), c.AwaitTopic(1, "payments"), factor)
	if err == nil {
		err = c.Node(1).Admin.Reassign(c.T.Context(), moves)
	}
	if err != nil {
		c.T.Fatal(err)
	}
}

// PartitionMoves returns the partition for a test that moves it.
func (c *Corruptible) PartitionMoves() *MovingPartition {
	return &MovingPartition{Cluster: c.Cluster, ID: metadata.PartitionID{Topic: c.Topic.ID}}
}

// PinTo starts a move to nodes that an operator has chosen.
func (c *Corruptible) PinTo(nodes ...int32) {
	c.T.Helper()
	if err := c.Node(1).Admin.Reassign(c.T.Context(), []metadata.Move{{PartitionID: c.PartitionMoves().ID, Nodes: nodes, Pinned: true}}); err != nil {
		c.T.Fatal(err)
	}
}

// WantStableFor checks that the leader does not change for a while.
func (c *Corruptible) WantStableFor(d time.Duration) {
	c.T.Helper()
	n := c.Node(c.Leader(c.Topic, 0))
	before := n.Leadership(c.Topic, 0)
	Advance(d)
	if after := n.Leadership(c.Topic, 0); after.Leader != before.Leader || after.Epoch != before.Epoch {
		c.T.Fatalf("leadership changed from %+v to %+v", before, after)
	}
}

// AwaitPatched waits until these nodes have patched something, and no node knows of a fault.
func (c *Corruptible) AwaitPatched(nodes ...int32) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprint("patches on nodes ", nodes), func() bool {
		return !slices.ContainsFunc(nodes, func(id int32) bool {
			stats := c.Node(id).RepairStats()
			return stats.PatchedRanges+stats.PatchedSnapshots == 0
		})
	})
	Advance(time.Second) // the nodes look for faults and report them
	c.AwaitFaults(nil, nil)
}

// AwaitRebuilt waits until a node, and no other, has a new replica that votes.
func (c *Corruptible) AwaitRebuilt(id int32) {
	c.T.Helper()
	Eventually(c.T, "the rebuild", func() bool {
		return !c.HasFirstReplica(id) && !IsMoving(c.AwaitTopic(id, c.Topic.Name))
	})
	c.AwaitFaults(nil, nil)

	for _, other := range c.IDs() {
		if other != id && !c.HasFirstReplica(other) {
			c.T.Errorf("node %d was rebuilt too", other)
		}
	}
}

// HasFirstReplica reports whether a node knows of no rebuild of its replica.
func (c *Corruptible) HasFirstReplica(id int32) bool {
	placement, _ := c.Node(id).Topics().Placement(metadata.PartitionID{Topic: c.Topic.ID})
	replica, _ := placement.On(id)
	return metadata.IncarnationOf(replica) == metadata.FirstIncarnation
}

// ScrubOften makes the scrubber start a pass every 5 s.
func ScrubOften(cfg *node.Config) { cfg.Settings.ScrubInterval = 5 * time.Second }
