package node

import (
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A growing internal topic rejects writes until it has min.insync.replicas, so its copies must not
// wait for the moves that began earlier.
func TestGrowingInternalTopicOvertakesOtherMoves(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 1, func(cfg *Config) {
			cfg.Settings.MinInSync = 2
			cfg.Settings.OffsetsPartitions = 1
			cfg.Settings.CatchUpRate = 20_000
		})
		defer c.stopAll()

		n := c.nodes[0]
		producer := producerID(t, n)
		fill := func(topic *metadata.Topic, index int32, batches batch.Sequence) {
			c.leader(topic, index)
			p, _ := n.Partition(topic.ID, index)
			for sequence := range batches {
				acks := make(done, 1)
				if err := p.Submit(submissionOf(t, producer, sequence, acks, strings.Repeat("x", 5000))); err != nil || (<-acks).Err != nil {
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
		payments := c.create(0, newTopic("payments", 20, 1))
		var moves []metadata.Move
		for i := range int32(len(payments.Partitions)) {
			fill(payments, i, 40)
			moves = append(moves, metadata.Move{PartitionID: metadata.PartitionID{Topic: payments.ID, Partition: i}, Nodes: []int32{1, 2}})
		}

		second := c.launch(memfs.New(), Config{PeerAddress: "node2:9192", Join: c.founders})
		defer second.stop()
		second.wantNode(2)
		if err := n.client.Execute(t.Context(), &metadata.Reassign{Moves: moves}); err != nil {
			t.Fatal(err)
		}
		advance(2 * time.Second)

		third := c.launch(memfs.New(), Config{PeerAddress: "node3:9192", Join: c.founders})
		defer third.stop()
		third.wantNode(3)
		advance(20 * time.Second)

		if moving, _ := n.Topics().ByID(payments.ID); !isMoving(moving) {
			t.Fatal("the other moves have already ended")
		}
		if p, _ := n.Topics().Placement(metadata.PartitionID{Topic: offsets.ID}); len(p.Voters) != 3 {
			t.Errorf("%s has %d voters, want 3; a write gets %v", offsets.Name, len(p.Voters), produceAt(t, n, offsets, 0, producer, 4).Err)
		}
	})
}
