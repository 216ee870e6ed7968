package node

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/advice"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// recordedSurvey is a node to which node 3 responds with an earlier survey.
type recordedSurvey struct {
	*Node
	rows []survey.Replica
}

func (r recordedSurvey) Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	if node == 3 && method == peercall.Survey {
		return json.Marshal(r.rows)
	}
	return r.Node.Call(ctx, node, method, request)
}

// Nodes 1 and 2 are corrupt, and node 3 has missed a record.
func TestStaleIntactReplicaIsNotKeptWithoutWarning(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		n, id := c.nodes[0], metadata.PartitionID{Topic: c.topic.ID}
		rows, err := survey.Ask(t.Context(), n, 3, survey.Request{Partitions: []metadata.PartitionID{id}})
		mustSucceed(t, err)
		c.stop(2)
		c.produce(1)
		n.leaders.SetFaults(1, leaders.Faults{1: leaders.Corrupt})
		n.leaders.SetFaults(2, leaders.Faults{1: leaders.Corrupt})
		eventually(t, "node 3 is down", func() bool { return !n.Up(3) })
		if got := advice.ForPartition(c.topic, 0, n.leaders, n.Up); !strings.HasPrefix(got, "start node 3") {
			t.Errorf("remedy = %q, want the advice to start node 3", got)
		}
		for node, want := range map[int32]string{1: "", 3: "keeping node 3 loses the committed offsets 30 to 30, which node 1 has"} {
			keep := adminapi.RecoverArguments{Keep: []adminapi.KeptReplica{{Topic: c.topic.Name, Node: node}}}
			plan, err := adminThrough(recordedSurvey{n, rows}, n).PlanRecovery(t.Context(), keep)
			if err != nil || len(plan.Partitions) != 1 || plan.Partitions[0].Warning != want {
				t.Errorf("plan that keeps node %d = %+v, %v, want the warning %q", node, plan, err, want)
			}
		}
	})
}
