package node

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/advice"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The running replica has had no leader since its start, and so knows no high watermark.
func TestOfflineReplicaIsNotKeptWithoutWarning(t *testing.T) {
	t.Parallel()
	corrupt := survey.Replica{ID: metadata.ReplicaID(1, 0), Offline: true, Fault: leaders.Corrupt}
	running := survey.Replica{ID: metadata.ReplicaID(2, 0), End: datadir.LogEnd{Term: 1, Index: 40}, Next: 30}
	if got := warnIfBehind(corrupt, []survey.Replica{corrupt, running}); !strings.Contains(got, "deletes the one on node 2") {
		t.Errorf("warning = %q, want one that names node 2", got)
	}
	if got := warnIfBehind(corrupt, []survey.Replica{corrupt}); got != "" {
		t.Errorf("warning without another replica = %q, want none", got)
	}
}

// Nodes 1 and 2 are corrupt, and node 3 has missed a record.
func TestStaleIntactReplicaIsNotKeptWithoutWarning(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		n, id := c.nodes[0], metadata.PartitionID{Topic: c.topic.ID}
		r := &recovery{view: n.Topics(), replicas: map[metadata.PartitionID][]survey.Replica{}}
		collect := func(node int32) {
			if err := n.surveyNode(t.Context(), r, node, 0); err != nil {
				t.Fatal(err)
			}
		}
		collect(3)
		c.stop(2)
		c.produce(1)
		n.leaders.SetFaults(1, leaders.Faults{1: leaders.Corrupt})
		n.leaders.SetFaults(2, leaders.Faults{1: leaders.Corrupt})
		eventually(t, "node 3 is down", func() bool { return !n.Up(3) })
		if got := advice.ForPartition(c.topic, 0, n.leaders, n.Up); !strings.HasPrefix(got, "start node 3") {
			t.Errorf("remedy = %q, want the advice to start node 3", got)
		}
		collect(1)
		for node, want := range map[int32]string{1: "", 3: "keeping node 3 loses the committed offsets 30 to 30, which node 1 has"} {
			r.partitions = nil
			r.decide(map[metadata.PartitionID]int32{id: node}, func(*metadata.Partition) batch.Term { return 0 })
			if len(r.partitions) != 1 || r.partitions[0].warning != want {
				t.Errorf("plan that keeps node %d = %+v, want the warning %q", node, r.partitions, want)
			}
		}
	})
}
