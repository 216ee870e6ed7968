package node

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// Release 0.2.0 cannot read counts, so they begin with the first batch after Finalize, which needs
// no change of the topic.
func TestKeyTotalsBeginAtClusterVersion3(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := &ledger{testCluster: startClusterWith(t, 3, atVersion1)}
		defer l.stopAll()
		mustSucceed(t, l.nodes[0].FinalizeTo(t.Context(), metadata.Version2, nil))
		l.topic = l.createOn("payments", dedupByHeader(), 0, 1, 2)
		leader := l.leader(l.topic, 0)
		wantTotalsAfter := func(records []batch.Offset, want keyrules.Counts) {
			t.Helper()
			for _, r := range records {
				mustSucceed(t, l.send(l.nodes[leader], r, -1).Err)
			}
			advance(time.Second)
			for _, n := range l.nodes {
				if p, _ := n.Partition(l.topic.ID, 0); p.Status().KeyTotals != want {
					t.Errorf("node %d: totals = %+v, want %+v", n.NodeID(), p.Status().KeyTotals, want)
				}
			}
		}
		wantTotalsAfter([]batch.Offset{0, 0}, keyrules.Counts{})
		mustSucceed(t, finalize(t, l.nodes[(leader+1)%3]))
		for _, n := range l.nodes {
			if version := n.Topics().Version(); version != metadata.VersionMax {
				t.Errorf("node %d is still at version %d", n.NodeID(), version)
			}
		}
		wantTotalsAfter([]batch.Offset{0, 1, 1}, keyrules.Counts{Stored: 1, Duplicate: 2})
	})
}
