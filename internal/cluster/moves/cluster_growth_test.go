//go:build integration

package moves_test

import (
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A growing internal topic rejects writes until it has min.insync.replicas, so its copies must not
// wait for the moves that began earlier.
func TestGrowingInternalTopicOvertakesOtherMoves(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 1, func(cfg *node.Config) {
			cfg.Settings.MinInSync = 2
			cfg.Settings.OffsetsPartitions = 1
			cfg.Settings.CatchUpRate = 20_000
		})
		defer c.StopAll()

		n := c.Node(1)
		producer := nodetest.ProducerID(t, n)
		fill := func(topic *metadata.Topic, index int32, batches batch.Sequence) {
			c.Leader(topic, index)
			p, _ := n.Partition(topic.ID, index)
			for sequence := range batches {
				acks := make(nodetest.Acks, 1)
				if err := p.Submit(nodetest.SubmissionOf(t, producer, sequence, acks, strings.Repeat("x", 5000))); err != nil || (<-acks).Err != nil {
					t.Fatal("batch was not stored:", err)
				}
			}
		}

		offsets, err := n.InternalTopic(t.Context(), metadata.OffsetsTopic)
		if err != nil {
			t.Fatal(err)
		}
		fill(offsets, 0, 4)

		// These moves take all the slots for learners for more than a minute.
		payments := c.Create(1, nodetest.NewTopic("payments", 20, 1))
		var moves []metadata.Move
		for i := range int32(len(payments.Partitions)) {
			fill(payments, i, 40)
			moves = append(moves, metadata.Move{PartitionID: metadata.PartitionID{Topic: payments.ID, Partition: i}, Nodes: []int32{1, 2}})
		}

		second := c.Launch(memfs.New(), node.Config{PeerAddress: "node2:9192", Join: c.Founders()})
		defer second.Stop()
		second.WantNode(2)
		if err := n.Metadata().Execute(t.Context(), &metadata.Reassign{Moves: moves}); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(2 * time.Second)

		third := c.Launch(memfs.New(), node.Config{PeerAddress: "node3:9192", Join: c.Founders()})
		defer third.Stop()
		third.WantNode(3)
		nodetest.Advance(20 * time.Second)

		if moving, _ := n.Topics().ByID(payments.ID); !nodetest.IsMoving(moving) {
			t.Fatal("the other moves have already ended")
		}
		if p, _ := n.Topics().Placement(metadata.PartitionID{Topic: offsets.ID}); len(p.Voters) != 3 {
			t.Errorf("%s has %d voters, want 3; a write gets %v", offsets.Name, len(p.Voters), nodetest.ProduceAt(t, n, offsets, 0, producer, 4).Err)
		}
	})
}
