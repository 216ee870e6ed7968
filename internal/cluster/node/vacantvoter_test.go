package node

import (
	"context"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A topic is created between the two steps of a recovery. The lost nodes return empty, and the
// survivor stops before they have caught up. They must not elect an empty log.
func TestVacantVotersReuseNoOffset(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.stopAll()
		c.mustRecoverMetadata(0, 2, 3)
		c.mustRestart(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = c.nodes[0].CreateTopic(ctx, NewTopic{Name: "late", Assignment: [][]int32{{1, 2, 3}}}, false) // gets no leader yet
		topic := c.awaitTopic(0, "late")
		_, err := adminOf(c.nodes[0]).Recover(t.Context(), lose(2, 3))
		mustSucceed(t, err)
		m := &movingPartition{testCluster: c, id: metadata.PartitionID{Topic: topic.ID}, producer: producerID(t, c.nodes[0])}
		m.write()
		m.write()

		c.fs[1], c.fs[2] = memfs.New(), memfs.New()
		c.mustRestart(1, 2)
		c.stop(0)
		advance(5 * time.Second)
		for _, n := range c.nodes[1:] {
			if p, open := n.Partition(topic.ID, 0); open && p.Status().Ready && p.Status().HighWatermark < 2 {
				t.Fatalf("node %d leads, and reuses the offsets from %d", n.NodeID(), p.Status().HighWatermark)
			}
		}
		c.mustRestart(0)
		m.write()
	})
}
