package nodetest

import (
	"errors"
	"fmt"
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
	"github.com/oncemq/oncemq/internal/testutil/logtest"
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
		c.Logs = make([]logtest.Buffer, 3)
		c.Configure = func(cfg *node.Config) {
			cfg.Settings.SegmentEntries = 8
			cfg.Settings.LeaderBalanceInterval = 2 * time.Second
			configure(cfg)
		}
		c.StartAll()
		defer c.StopAll()

		c.Topic = c.Create(0, node.NewTopic{
			Name: "payments", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3}},
		})
		c.ID = ProducerID(t, c.Nodes[0])
		c.AwaitLeader(0)
		c.Produce(30)
		Advance(time.Second)
		test(t, c)
	})
}

// AwaitLeader waits until one of these nodes leads the partition.
func (c *Corruptible) AwaitLeader(nodes ...int) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprint("a leader among ", nodes), func() bool {
		return slices.Contains(nodes, c.Leader(c.Topic, 0))
	})
}

// Produce stores count batches with acks=all, and checks their offsets.
func (c *Corruptible) Produce(count int) {
	c.T.Helper()
	for range count {
		a := ProduceAt(c.T, c.Nodes[c.Leader(c.Topic, 0)], c.Topic, 0, c.ID, c.Next)
		if a.Err != nil || int32(a.Base) != c.Next {
			c.T.Fatalf("batch %d: %+v", c.Next, a)
		}
		c.Next++
	}
}

// CorruptLeader corrupts segment k on the leader's disk and lets a read find it.
func (c *Corruptible) CorruptLeader(disks []vfs.FS, k int) {
	c.T.Helper()
	leader := c.Leader(c.Topic, 0)
	err := ReadAt(c.Nodes[leader], c.Topic, FlipFirstRecord(c.T, disks[leader], k))
	if !errors.Is(err, partition.ErrCorrupt) {
		c.T.Fatalf("read of the corrupt batch = %v, want ErrCorrupt", err)
	}
}

// FailPatches makes the writes to the sealed segments of node i fail, so that their corruption
// stays. The node must be stopped.
func (c *Corruptible) FailPatches(i int) {
	logs := FilesOf(c.T, c.FS[i], 1, ".log")
	faults := new(errfs.Faults)
	var sealed []errfs.Fault
	for _, name := range logs[:len(logs)-1] {
		sealed = append(sealed, errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Path: name, Errno: syscall.EIO})
	}

	faults.Set(sealed...)
	c.FS[i] = errfs.Wrap(c.FS[i], faults)
}

// RestartUnpatchable restarts all nodes with FailPatches, and waits until node 1 leads.
func (c *Corruptible) RestartUnpatchable() (disks []vfs.FS) {
	c.StopAll()
	disks = slices.Clone(c.FS)
	for i := range c.FS {
		c.FailPatches(i)
	}
	c.StartAll()
	c.AwaitLeader(0)
	Eventually(c.T, "all replicas in sync", func() bool {
		p, open := c.Nodes[0].Partition(c.Topic.ID, 0)
		return open && len(p.Leadership().InSync) == len(c.Nodes)
	})
	return disks
}

// AwaitFaults waits until every running node lists these node IDs, and counts its own corruption.
func (c *Corruptible) AwaitFaults(offline, corrupt []int32) {
	c.T.Helper()
	Eventually(c.T, fmt.Sprintf("offline replicas %v and corrupt replicas %v", offline, corrupt), func() bool {
		return !slices.ContainsFunc(c.Nodes, func(n *Node) bool {
			if n == nil {
				return false
			}

			l := n.Leadership(c.Topic, 0)
			return !slices.Equal(l.Offline, offline) || !slices.Equal(l.Corrupt, corrupt) ||
				(n.Stats().CorruptReplicas == 1) != slices.Contains(corrupt, n.NodeID())
		})
	})
}
