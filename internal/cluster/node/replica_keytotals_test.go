package node_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Release 0.2.0 cannot read counts, so they begin with the first batch after Finalize, which needs
// no change of the topic.
func TestKeyTotalsBeginAtClusterVersion3(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, nodetest.AtVersion1)
		defer c.StopAll()
		nodetest.MustSucceed(t, c.Node(1).FinalizeTo(t.Context(), metadata.Version2, nil))
		topic := c.CreateOn("payments", map[string]string{"dedup.by": "key"}, 1, 2, 3)
		leader := c.Leader(topic, 0)
		wantTotalsAfter := func(records []int, want keyrules.Counts) {
			t.Helper()
			for _, r := range records {
				nodetest.MustSucceed(t, (<-c.SubmitTo(leader, topic, 0, nodetest.KeyedBatch(r), nil)).Err)
			}
			nodetest.Advance(time.Second)
			for _, n := range c.All() {
				if p, _ := n.Partition(topic.ID, 0); p.Status().KeyTotals != want {
					t.Errorf("node %d: totals = %+v, want %+v", n.NodeID(), p.Status().KeyTotals, want)
				}
			}
		}
		wantTotalsAfter([]int{0, 0}, keyrules.Counts{})
		nodetest.MustSucceed(t, finalize(t, c.Node(nodetest.NextOfThree(leader))))
		for _, n := range c.All() {
			if version := n.Topics().Version(); version != metadata.VersionMax {
				t.Errorf("node %d is still at version %d", n.NodeID(), version)
			}
		}
		wantTotalsAfter([]int{0, 1, 1}, keyrules.Counts{Stored: 1, Duplicate: 2})
	})
}
