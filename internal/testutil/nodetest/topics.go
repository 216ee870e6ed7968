package nodetest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// NewTopic describes a topic whose replicas the cluster assigns.
func NewTopic(name string, partitions int32, replication int16) node.NewTopic {
	return node.NewTopic{Name: name, Partitions: partitions, Replication: replication}
}

// CompactedSoon are topic settings under which every record is compacted after a second.
func CompactedSoon() map[string]string {
	return map[string]string{"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"}
}

// DedupByHeader are topic settings that take idempotency keys from a header. The topic also
// accepts records without one, such as those of SendNumbered.
func DedupByHeader() map[string]string {
	return map[string]string{"dedup.by": "header", "dedup.missing": "store"}
}

// Create creates a topic with the default replication factor.
func Create(t testing.TB, n *Node, name string, partitions int32) *metadata.Topic {
	t.Helper()
	topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: name, Partitions: partitions, Replication: -1}, false)
	MustSucceed(t, err)
	return topic
}

// Create creates a topic through a node, within 30 s.
func (c *Cluster) Create(id int32, topic node.NewTopic) *metadata.Topic {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.T.Context(), 30*time.Second)
	defer cancel()
	created, err := c.Node(id).CreateTopic(ctx, topic, false)
	if err != nil {
		c.T.Fatalf("create %s on node %d: %v", topic.Name, id, err)
	}
	return created
}

// CreateOn creates a topic with one partition on the nodes with these IDs, leader first.
func (c *Cluster) CreateOn(name string, settings map[string]string, replicas ...int32) *metadata.Topic {
	c.T.Helper()
	return c.Create(replicas[0], node.NewTopic{Name: name, Assignment: [][]int32{replicas}, Settings: settings})
}

// AwaitTopic waits until a node has a topic.
func (c *Cluster) AwaitTopic(id int32, name string) *metadata.Topic {
	c.T.Helper()
	var topic *metadata.Topic
	Eventually(c.T, fmt.Sprintf("node %d sees %s", id, name), func() (ok bool) {
		topic, ok = c.Node(id).Topics().ByName(name)
		return ok
	})
	return topic
}

// Leader waits until all running nodes agree on a partition's leader, and returns its ID.
func (c *Cluster) Leader(topic *metadata.Topic, partition int32) int32 {
	c.T.Helper()
	var leader int32
	Eventually(c.T, fmt.Sprintf("one leader of %s/%d", topic.Name, partition), func() bool {
		leader = -1
		for _, n := range c.All() {
			if n == nil {
				continue
			}

			l := n.Leadership(topic, partition)
			if !l.Ready || leader != -1 && leader != l.Leader {
				return false
			}

			leader = l.Leader
		}
		return c.Node(leader) != nil
	})
	return leader
}

// EnableTransactions turns transactions on for the cluster, and returns their internal topic.
func EnableTransactions(t *testing.T, n *Node) *metadata.Topic {
	t.Helper()
	enable := metadata.Change{Set: metadata.Settings{settings.TransactionsSetting: "true"}}
	err := n.AlterNodes(t.Context(), metadata.AllNodes, enable)
	MustSucceed(t, err)

	topic, err := n.InternalTopic(t.Context(), metadata.TransactionsTopic)
	MustSucceed(t, err)
	return topic
}

// Reassign starts to move partition 0 of a topic, once any earlier move has ended.
func Reassign(t testing.TB, n *Node, topic *metadata.Topic, nodes ...int32) {
	t.Helper()
	id := metadata.PartitionID{Topic: topic.ID}
	Eventually(t, "a reassignment", func() bool {
		p, _ := n.Topics().Placement(id)
		move := metadata.Move{PartitionID: id, Nodes: nodes, Revision: p.Revision, Pinned: true}
		return p.Settled() && n.Admin.Reassign(t.Context(), []metadata.Move{move}) == nil
	})
}

// IsMoving reports whether any partition of a topic has not settled.
func IsMoving(t *metadata.Topic) bool {
	return slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return !p.Settled() })
}

// CreateFilledTopics leaves a closed node with the topics "corrupt" and "intact", each with five
// batches of the returned producer.
func CreateFilledTopics(t testing.TB, fs vfs.FS, cfg node.Config) (id batch.ProducerID) {
	t.Helper()
	n := OpenWith(t, fs, cfg)
	id = ProducerID(t, n)
	for _, name := range []string{"corrupt", "intact"} {
		topic := Create(t, n, name, 1)
		for i := range batch.Sequence(5) {
			if a := Produce(t, n, topic, id, i); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
	}
	Close(t, n)
	return id
}

// DeleteTopic deletes a topic and returns it.
func DeleteTopic(t testing.TB, n *Node, name string) *metadata.Topic {
	t.Helper()
	topic, ok := n.Topics().ByName(name)
	if !ok {
		t.Fatalf("topic %s does not exist", name)
	}
	if err := n.DeleteTopic(t.Context(), topic); err != nil {
		t.Fatalf("delete %s: %v", name, err)
	}
	return topic
}

// AlterTopic sets NAME=VALUE overrides in their stored form.
func AlterTopic(t *testing.T, n *Node, topic *metadata.Topic, assignments ...string) {
	t.Helper()
	change := metadata.Change{Set: metadata.Settings{}}
	for _, a := range assignments {
		name, value, _ := strings.Cut(a, "=")
		change.Set[name] = value
	}
	if err := n.AlterTopic(t.Context(), topic, change); err != nil {
		t.Fatal(err)
	}
}
