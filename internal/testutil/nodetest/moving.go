package nodetest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// MovingPartition is a partition with one idempotent producer.
type MovingPartition struct {
	*Cluster
	ID       metadata.PartitionID
	Group    raftid.Group
	Producer batch.ProducerID
	Written  batch.Sequence
}

// WithMovingPartition runs a test on a cluster of three with a partition on the given nodes.
func WithMovingPartition(t *testing.T, nodes []int32, test func(*testing.T, *MovingPartition)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := StartCluster(t, 3)
		defer c.StopAll()
		test(t, c.newPartitionOn(nodes))
	})
}

// WithFiveNodes is WithMovingPartition in a cluster of five.
func WithFiveNodes(t *testing.T, nodes []int32, test func(*MovingPartition)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := StartCluster(t, 5)
		defer c.StopAll()
		test(c.newPartitionOn(nodes))
	})
}

// WithPartitionOn creates a partition, and waits until all its replicas have two batches.
func (c *Cluster) WithPartitionOn(nodes ...int32) *MovingPartition {
	c.T.Helper()
	m := c.newPartitionOn(nodes)
	m.AwaitSettled(nodes...)
	return m
}

// newPartitionOn creates the topic payments and writes its first batch.
func (c *Cluster) newPartitionOn(nodes []int32) *MovingPartition {
	c.T.Helper()
	topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{nodes}})
	m := &MovingPartition{
		Cluster:  c,
		ID:       metadata.PartitionID{Topic: topic.ID},
		Group:    raftid.Group(topic.Partitions[0].Group),
		Producer: ProducerID(c.T, c.Node(1)),
	}
	m.Write()
	return m
}

// Current returns a running node with confirmed metadata.
func (m *MovingPartition) Current() *Node {
	m.T.Helper()
	n := m.Running()[0]
	MustSucceed(m.T, n.Metadata().ConfirmRetrying(m.T.Context()))
	return n
}

// Topic returns the partition's topic from confirmed metadata.
func (m *MovingPartition) Topic() *metadata.Topic {
	topic, _ := m.Current().Topics().ByID(m.ID.Topic)
	return topic
}

// Placement returns the partition's placement from confirmed metadata.
func (m *MovingPartition) Placement() metadata.Placement { return m.Topic().Partitions[0].Placement() }

// Write retries the latest batch and writes the next one. Both must get their own offsets.
func (m *MovingPartition) Write() {
	m.T.Helper()
	topic := m.Topic()
	for sequence := max(m.Written-1, 0); sequence <= m.Written; sequence++ {
		Eventually(m.T, "an acknowledgment", func() bool {
			p, ok := m.Node(m.Leader(topic, 0)).Partition(topic.ID, 0)
			acks := make(Acks, 1)
			s := Submission(m.T, m.Producer, sequence, acks)
			if s.Acks = -1; !ok || p.Submit(s) != nil {
				return false
			}

			ack := <-acks
			if ack.Err == nil && ack.Base != batch.Offset(sequence) {
				m.T.Fatalf("sequence %d is stored at offset %d", sequence, ack.Base)
			}
			if ack.Err == nil && sequence < m.Written && ack.Decision.Outcome != dedupe.Duplicate {
				m.T.Fatalf("sequence %d was acknowledged before, but its retry is no duplicate", sequence)
			}
			return ack.Err == nil
		})
	}
	m.Written++
}

// MoveTo starts a reassignment. Without nodes it cancels one.
func (m *MovingPartition) MoveTo(nodes ...int32) {
	m.T.Helper()
	move := metadata.Move{PartitionID: m.ID, Revision: m.Placement().Revision, Nodes: nodes}
	result, err := m.Current().Metadata().Propose(m.T.Context(), &metadata.Reassign{Moves: []metadata.Move{move}})
	MustSucceed(m.T, cmp.Or(err, result.Rejected))
}

// Dirs returns the names of the partition's directories on a node, set aside or not.
func (m *MovingPartition) Dirs(id int32) []string {
	return slices.DeleteFunc(GroupDirs(m.T, m.Disk(id)), func(name string) bool {
		return !strings.Contains(name, datadir.GroupName(m.Group))
	})
}

// AwaitSettled waits until the partition is on exactly these nodes, and checks that each running
// node has the files, counts and ISR that follow from that.
func (m *MovingPartition) AwaitSettled(nodes ...int32) {
	m.T.Helper()
	Eventually(m.T, fmt.Sprint("the partition is on nodes ", nodes), func() bool {
		p := m.Topic().Partitions[0]
		return p.Settled() && slices.Equal(p.Replicas, nodes)
	})

	m.Write()
	topic := m.Topic()
	running := slices.DeleteFunc(slices.Sorted(slices.Values(nodes)), func(id int32) bool {
		return m.Node(id) == nil
	})
	for nodeID, n := range m.All() {
		if n == nil {
			continue
		}

		id, _ := topic.Partitions[0].Placement().On(n.NodeID())
		replicas := min(int(id), 1)
		Eventually(m.T, fmt.Sprintf("node %d has %d replicas", nodeID, replicas), func() bool {
			p, open := n.Partition(topic.ID, 0)
			return open == (id != 0) && (!open || p.Status().HighWatermark == batch.Offset(m.Written)) &&
				len(m.Dirs(nodeID)) == replicas && n.Stats().Producers == int64(replicas)
		})

		Eventually(m.T, fmt.Sprintf("node %d sees the ISR", nodeID), func() bool {
			l := n.Leadership(topic, 0)
			return l.Ready && len(l.Offline)+len(l.Corrupt) == 0 && slices.Equal(l.InSync, running)
		})
	}
}

// Restart starts a stopped node.
func (m *MovingPartition) Restart(id int32) {
	m.T.Helper()
	MustSucceed(m.T, m.Start(id))
}

// ReturnEmpty starts nodes on empty disks, and waits until all Raft groups have grown back.
func (m *MovingPartition) ReturnEmpty(nodes ...int32) {
	m.T.Helper()
	for _, id := range nodes {
		m.SetDisk(id, memfs.New())
		m.Restart(id)
	}

	Eventually(m.T, "all Raft groups are settled", func() bool {
		view := m.Current().Topics()
		quorum, _ := view.Placement(metadata.MetadataGroup)
		return quorum.Settled() && !slices.ContainsFunc(view.All(), IsMoving)
	})
}
