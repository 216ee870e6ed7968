package node_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestKeyTotalsAreReplicated(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.CreateOn("payments", map[string]string{"dedup.by": "key"}, 1, 2, 3)
		leader := c.Leader(topic, 0)
		for _, r := range []int{0, 0, 1} {
			nodetest.MustSucceed(t, (<-c.SubmitTo(leader, topic, 0, nodetest.KeyedBatch(r), nil)).Err)
		}

		nodetest.Advance(time.Second)
		want := keyrules.Counts{Stored: 2, Duplicate: 1}
		for _, n := range c.All() {
			if p, _ := n.Partition(topic.ID, 0); p.Status().KeyTotals != want {
				t.Errorf("node %d: totals = %+v, want %+v", n.NodeID(), p.Status().KeyTotals, want)
			}
		}
	})
}
