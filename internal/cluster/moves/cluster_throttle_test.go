//go:build integration

package moves_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Two partitions of 200 kB move from nodes 1 and 2 to node 3, each at 20 kB/s or faster.
func TestThrottleSettingsLimitMoves(t *testing.T) {
	t.Parallel()
	const want = 10 * time.Second
	const leaders, followers = "leader.replication.throttled.", "follower.replication.throttled."
	for name, c := range map[string]struct {
		node     int32
		settings metadata.Settings
		listed   string
	}{
		"catch-up rate": {metadata.AllNodes, metadata.Settings{"replica.catchup.rate": "20000", leaders + "rate": "1"}, followers + "replicas=*"},
		"leader rate":   {2, metadata.Settings{"replica.catchup.rate": "1", leaders + "rate": "20000"}, leaders + "replicas=0:1,1:2"},
		"follower rate": {3, metadata.Settings{followers + "rate": "40000"}, followers + "replicas=0:3,1:3"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nodetest.StartCluster(t, 3)
				defer cluster.StopAll()
				n := cluster.Node(1)
				if err := n.Finalize(t.Context(), nil); err != nil {
					t.Fatal(err)
				}
				topic := cluster.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1}, {2}}})
				if err := n.AlterNodes(t.Context(), c.node, metadata.Change{Set: c.settings}); err != nil {
					t.Fatal(err)
				}
				nodetest.AlterTopic(t, n, topic, c.listed)
				var moves []metadata.Move
				producer := nodetest.ProducerID(t, n)
				for i := range int32(2) {
					p, _ := cluster.Node(cluster.Leader(topic, i)).Partition(topic.ID, i)
					for sequence := range batch.Sequence(20) {
						acks := make(nodetest.Acks, 1)
						if err := p.Submit(nodetest.SubmissionOf(t, producer, sequence, acks, strings.Repeat("x", 10_000))); err != nil || (<-acks).Err != nil {
							t.Fatal("batch was not stored:", err)
						}
					}
					moves = append(moves, metadata.Move{PartitionID: metadata.PartitionID{Topic: topic.ID, Partition: i}, Nodes: []int32{3}})
				}
				if result, err := n.Metadata().Propose(t.Context(), &metadata.Reassign{Moves: moves}); err != nil || result.Rejected != nil {
					t.Fatal(err, result.Rejected)
				}
				nodetest.Advance(want / 2)
				if s, adding := cluster.Node(2).Stats(), cluster.Node(3).Stats().ReplicasAdding; s.Reassigning != 1 || s.ReplicasAdding != 0 || adding == 0 ||
					s.ReassigningBytes < 50_000 || s.ReassigningBytes > 150_000 {
					t.Errorf("halfway: node 2 has %d bytes left in %d partitions, and node 3 adds %d replicas", s.ReassigningBytes, s.Reassigning, adding)
				}
				took := want/2 + nodetest.Eventually(t, "the moves", func() bool {
					moved, _ := n.Topics().ByID(topic.ID)
					return moved.Partitions[0].Settled() && moved.Partitions[1].Settled()
				})
				if took < want*8/10 || took > want*13/10 { // in virtual time
					t.Errorf("moves took %v, want about %v", took, want)
				}
			})
		})
	}
}
