package admin_test

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Node 2 has lost an entry that node 3 never got, and node 1 is gone. The two are no majority,
// because node 2 votes only for a log with that entry.
func TestReplicaThatLostEntriesCountsTowardNoMajority(t *testing.T) {
	t.Parallel()
	nodetest.RunWithFollowerThatLostEntry(t, func(t *testing.T, c *nodetest.Corruptible) {
		nodetest.Eventually(t, "the survivors are connected", func() bool {
			return c.Node(2).Up(3) && c.Node(2).Metadata().LeaseValid()
		})
		c.RecoverOn(2, "payments forced on 3 from 30", 1)
		c.AwaitLeader(3)
	})
}

// commitBeyondEnd commits offset 5 for the group billing.
func commitBeyondEnd(t *testing.T, c *nodetest.Cluster, topic *metadata.Topic) {
	t.Helper()
	offsets, err := c.Node(1).InternalTopic(t.Context(), metadata.OffsetsTopic)
	if err != nil {
		t.Fatal(err)
	}
	nodetest.CommitOffset(t, c.Node(c.Leader(offsets, 0)), "billing", topic, 0, 5)
}

// The operator may have missed the output of the first run, so the second names the group again.
func TestRepeatedRecoveryNamesGroupsAgain(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) { cfg.Settings.OffsetsPartitions = 1 })
		defer c.StopAll()
		m := c.WithPartitionOn(2, 3)
		commitBeyondEnd(t, c, m.Topic())
		nodetest.Advance(time.Second)
		m.Stop(3)
		want := []adminapi.CommitBeyond{{Group: "billing", Topic: "payments", Committed: 5, NextOffset: 2}}
		for _, forced := range []int{1, 0} {
			if r, err := c.Node(1).Admin.Recover(t.Context(), nodetest.Lose(3)); err != nil || r.Count != forced || !r.GroupsComplete || !slices.Equal(r.Groups, want) {
				t.Fatalf("Recover = %+v, %v, want %d partitions and the groups %+v", r, err, forced, want)
			}
		}
		m.Write() // a reset to the new end would skip this record
		if r, err := c.Node(1).Admin.Recover(t.Context(), nodetest.Lose(3)); err != nil || r.GroupsComplete || len(r.Groups) > 0 {
			t.Fatalf("Recover after a write = %+v, %v, want no group, and the list marked as incomplete", r, err)
		}
	})
}

// The copier brings a mirror's records back, so a reset would make the group read them twice.
func TestRecoveryNamesNoGroupsOfAMirror(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) { cfg.Settings.OffsetsPartitions = 1 })
		defer c.StopAll()
		m := c.WithPartitionOn(2, 3)
		commitBeyondEnd(t, c, m.Topic())
		notes := metadata.MirrorNotes(adminapi.NewMirror{}, 1)
		nodetest.MustSucceed(t, c.Node(1).AlterTopic(t.Context(), m.Topic(), metadata.Change{Set: notes}))
		nodetest.Advance(time.Second)
		m.Stop(3)

		if r, err := c.Node(1).Admin.Recover(t.Context(), nodetest.Lose(3)); err != nil || r.Count != 1 || len(r.Groups) > 0 {
			t.Fatalf("Recover = %+v, %v, want 1 partition and no group", r, err)
		}
	})
}

// recordedSurvey is a node to which node 3 responds with an earlier survey.
type recordedSurvey struct {
	*nodetest.Node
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
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		n, id := c.Node(1), metadata.PartitionID{Topic: c.Topic.ID}
		rows, err := survey.Ask(t.Context(), n, 3, survey.Request{Partitions: []metadata.PartitionID{id}})
		nodetest.MustSucceed(t, err)
		c.Stop(3)
		c.Produce(1)
		n.Leaders().SetFaults(1, leadertable.Faults{1: leadertable.Corrupt})
		n.Leaders().SetFaults(2, leadertable.Faults{1: leadertable.Corrupt})
		nodetest.Eventually(t, "node 3 is down", func() bool { return !n.Up(3) })
		if got := repairadvice.ForPartition(c.Topic, 0, n.Leaders(), n.Up); !strings.HasPrefix(got, "start node 3") {
			t.Errorf("remedy = %q, want the advice to start node 3", got)
		}
		for node, want := range map[int32]string{1: "", 3: "keeping node 3 loses the committed offsets 30 to 30, which node 1 has"} {
			keep := adminapi.RecoverArguments{Keep: []adminapi.KeptReplica{{Topic: c.Topic.Name, Node: node}}}
			plan, err := n.AdminThrough(recordedSurvey{n, rows}).PlanRecovery(t.Context(), keep)
			if err != nil || len(plan.Partitions) != 1 || plan.Partitions[0].Warning != want {
				t.Errorf("plan that keeps node %d = %+v, %v, want the warning %q", node, plan, err, want)
			}
		}
	})
}
