package node_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// effectiveSettingsOf returns the settings of a topic's partition 0 on a node, or nil if the node
// does not know it.
func effectiveSettingsOf(n *nodetest.Node, topic *metadata.Topic) *partition.Settings {
	t, ok := n.Parts().LocalReplicas.Find(topic.ID, 0)
	if !ok {
		return nil
	}
	return t.Settings()
}

func set(assignments map[string]string) metadata.Change { return metadata.Change{Set: assignments} }

// Dynamic settings reach every replica with Kafka's precedence. They survive a restart, and reach a
// node that catches up from a metadata snapshot.
func TestDynamicSettingsReachAllReplicas(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Configure = func(cfg *node.Config) { cfg.Settings.SegmentEntries, cfg.Settings.MessageBytes = 16, 5000 }
		c.StopAll()
		c.StartAll()
		topic := c.Create(1, nodetest.NewTopic("payments", 2, 3))
		sizes := func(want ...int) {
			t.Helper()
			for id, n := range c.All() {
				nodetest.Eventually(t, fmt.Sprintf("%d on node %d", want[id-1], id), func() bool {
					s := effectiveSettingsOf(n, topic)
					return s != nil && s.MaxMessageBytes == want[id-1]
				})
			}
		}
		alter := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		sizes(5000, 5000, 5000)
		alter(c.Node(2).AlterNodes(t.Context(), metadata.AllNodes, set(map[string]string{"message.max.bytes": "4000"})))
		sizes(4000, 4000, 4000)
		alter(c.Node(1).AlterNodes(t.Context(), 3, set(map[string]string{"message.max.bytes": "3000"})))
		sizes(4000, 4000, 3000)
		c.Stop(3)
		for i := range 100 {
			alter(c.Node(nodetest.NthNode(i, 2)).AlterTopic(t.Context(), topic, set(map[string]string{"max.message.bytes": fmt.Sprint(2000 - i)})))
		}
		alter(c.Start(3))
		sizes(1901, 1901, 1901)
		leader := c.Node(c.Leader(topic, 0))
		ack := make(nodetest.Acks, 1)
		nodetest.Submit(t, leader, topic, nodetest.SubmissionOf(t, 1<<40, 0, ack, string(make([]byte, 1900))))
		if a := <-ack; !errors.Is(a.Err, partition.ErrTooLarge) {
			t.Errorf("a batch above the topic's max.message.bytes: %+v", a)
		}
		c.StopAll()
		c.StartAll()
		sizes(1901, 1901, 1901)
		alter(c.Node(3).AlterTopic(t.Context(), topic, metadata.Change{Replace: true}))
		sizes(4000, 4000, 3000)
		alter(c.Node(3).AlterNodes(t.Context(), 3, metadata.Change{Unset: []string{"message.max.bytes"}}))
		alter(c.Node(3).AlterNodes(t.Context(), metadata.AllNodes, metadata.Change{Replace: true}))
		sizes(5000, 5000, 5000)
	})
}

// Any node can add partitions, and each new one gets a leader. Concurrent identical requests add
// them once.
func TestAddPartitions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		defer c.StopAll()
		topic := c.Create(1, nodetest.NewTopic("payments", 2, 3))
		var all sync.WaitGroup
		for i := range 9 {
			all.Go(func() {
				err := c.Node(nodetest.NthNode(i, 3)).AddPartitions(t.Context(), topic, 5, nil, false)
				if err != nil && !errors.Is(err, metadata.ErrInvalidPartitions) {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if err := c.Node(3).AddPartitions(t.Context(), topic, 6, [][]int32{{2, 3, 1}}, false); err != nil {
			t.Fatal(err)
		}
		for i := range 2 {
			if i == 1 {
				c.StopAll()
				c.StartAll()
			}
			grown := c.AwaitTopic(2, "payments")
			if len(grown.Partitions) != 6 || grown.Partitions[5].Replicas[0] != 2 {
				t.Fatalf("%+v", grown)
			}
			for p := range grown.Partitions {
				leader := c.Node(c.Leader(grown, int32(p)))
				if a := nodetest.ProduceAt(t, leader, grown, int32(p), 1<<40, int32(i)); a.Err != nil || int(a.Base) != i {
					t.Errorf("partition %d: %+v", p, a)
				}
			}
		}
		if err := c.Node(2).DeleteTopic(t.Context(), c.AwaitTopic(2, "payments")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Second)
		for id, n := range c.All() {
			if left, err := n.Env.FS.List(n.Parts().Dir.GroupsDir()); err != nil || len(left) != 1 {
				t.Errorf("node %d still has group directories %v, %v", id, left, err)
			}
		}
	})
}

func TestAddPartitionsRejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	limited := nodetest.Config
	limited.PartitionsMax = 6
	n := nodetest.OpenWith(t, memfs.New(), limited)
	defer nodetest.Close(t, n)
	topic, other := nodetest.Create(t, n, "payments", 3), nodetest.Create(t, n, "other", 1)
	for _, c := range []struct {
		topic      *metadata.Topic
		count      int32
		assignment [][]int32
		want       error
	}{
		{topic, 3, nil, metadata.ErrInvalidPartitions},
		{topic, 2, nil, metadata.ErrInvalidPartitions},
		{topic, -1, nil, metadata.ErrInvalidPartitions},
		{topic, metadata.PartitionsPerTopicMax + 1, nil, metadata.ErrInvalidPartitions},
		{topic, 6, nil, metadata.ErrInvalidPartitions}, // the node has capacity for two more
		{topic, 5, [][]int32{{1}}, metadata.ErrInvalidAssignment},
		{topic, 4, [][]int32{}, metadata.ErrInvalidAssignment},
		{topic, 4, [][]int32{{}}, metadata.ErrInvalidAssignment},
		{topic, 4, [][]int32{{2}}, metadata.ErrInvalidAssignment},
		{topic, 4, [][]int32{{1, 2}}, metadata.ErrInvalidAssignment},
		{&metadata.Topic{Name: "payments"}, 4, nil, metadata.ErrUnknownTopic},
		{topic, 5, nil, nil},
	} {
		for _, validateOnly := range []bool{true, false} {
			if err := n.AddPartitions(t.Context(), c.topic, c.count, c.assignment, validateOnly); !errors.Is(err, c.want) {
				t.Errorf("%d partitions on %v: %v, want %v", c.count, c.assignment, err, c.want)
			}
		}
	}
	if err := n.AddPartitions(t.Context(), other, 2, nil, false); !errors.Is(err, metadata.ErrInvalidPartitions) {
		t.Errorf("AddPartitions above the limit = %v, want ErrInvalidPartitions", err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.AddPartitions(ended, other, 2, nil, false); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// A producer that survived a topic's deletion continues its sequence even on a partition that is
// added to the new topic later. A new producer must start at 0 there.
func TestAddedPartitionAcceptsSurvivingProducer(t *testing.T) {
	t.Parallel()
	n := nodetest.Open(t, memfs.New(), 1)
	defer nodetest.Close(t, n)
	old := nodetest.Create(t, n, "payments", 2)
	alive, err := n.ProducerIDFor(t.Context(), security.Anonymous)
	if err != nil {
		t.Fatal(err)
	}
	if a := nodetest.ProduceAt(t, n, old, 1, alive, 0); a.Err != nil {
		t.Fatal(a.Err)
	}
	if err := n.DeleteTopic(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	topic := nodetest.Create(t, n, "payments", 1)
	if err := n.Parts().ProducerIDs.Renew(t.Context()); err != nil { // as after a restart
		t.Fatal(err)
	}
	late, err := n.ProducerIDFor(t.Context(), security.Anonymous)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.AddPartitions(t.Context(), topic, 2, nil, false); err != nil {
		t.Fatal(err)
	}
	if a := nodetest.ProduceAt(t, n, topic, 1, alive, 1); a.Err != nil || a.Base != 0 {
		t.Errorf("surviving producer = %+v, want offset 0", a)
	}
	if a := nodetest.ProduceAt(t, n, topic, 1, late, 1); !errors.Is(a.Err, partition.ErrRejected) {
		t.Errorf("new producer at sequence 1 = %+v, want a rejection", a)
	}
}

// A start replays changes of broker settings and topics in one step, and must still open added
// partitions.
func TestReplayAddsPartitionsAfterBrokerSettings(t *testing.T) {
	t.Parallel()
	files := memfs.New()
	n := nodetest.Open(t, files, 1)
	if err := n.AlterNodes(t.Context(), metadata.AllNodes, set(map[string]string{"message.max.bytes": "4000"})); err != nil {
		t.Fatal(err)
	}
	topic := nodetest.Create(t, n, "payments", 1)
	if err := n.AddPartitions(t.Context(), topic, 3, nil, false); err != nil {
		t.Fatal(err)
	}
	nodetest.Close(t, n)
	n = nodetest.Open(t, files, 1)
	defer nodetest.Close(t, n)
	grown, _ := n.Topics().ByName("payments")
	if a := nodetest.ProduceAt(t, n, grown, 2, 1<<40, 0); a.Err != nil {
		t.Error(a.Err)
	}
}

// Of two concurrent requests for the same partitions, the second changes nothing and uses no
// capacity.
func TestSamePartitionsAddedTwice(t *testing.T) {
	t.Parallel()
	n := nodetest.Open(t, memfs.New(), 1)
	defer nodetest.Close(t, n)
	topic := nodetest.Create(t, n, "payments", 1)
	second, err := n.PlanPartitions(topic, 2, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.AddPartitions(t.Context(), topic, 2, nil, false); err != nil {
		t.Fatal(err)
	}
	free := n.Parts().Limit.Available()
	if err := n.ProposePartitions(t.Context(), second.ID, second.Partitions, second); err != nil {
		t.Fatal(err)
	}
	if now := n.Parts().Limit.Available(); now != free {
		t.Errorf("capacity = %d, want %d", now, free)
	}
	if err := n.AddPartitions(t.Context(), topic, 3, nil, false); err != nil {
		t.Errorf("later AddPartitions: %v", err)
	}
}
