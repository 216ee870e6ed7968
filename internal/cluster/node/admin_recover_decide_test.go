package node

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/advice"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// Node 2 has lost an entry that node 3 never got, and node 1 is gone. The two are no majority,
// because node 2 votes only for a log with that entry.
func TestReplicaThatLostEntriesCountsTowardNoMajority(t *testing.T) {
	t.Parallel()
	runWithFollowerThatLostEntry(t, func(t *testing.T, c *corruptible) {
		eventually(t, "the survivors are connected", func() bool { return c.nodes[1].Up(3) && c.nodes[1].client.LeaseValid() })
		c.recoverOn(1, "payments forced on 3 from 30", 1)
		c.awaitLeader(2)
	})
}

// One of two replicas is intact, but cannot be opened for a while. Neither a recovery nor the
// status gives it up unasked, least of all in favor of a corrupt one.
func TestRecoverLeavesIntactOfflineReplicaAlone(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		c.setFactor(2)
		c.awaitIntactOn(2)
		faults := c.restartWithFaults(1)
		c.mustRestart(1)
		advance(5 * time.Second)
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpOpen}, Path: datadir.GroupName(1), Errno: syscall.EMFILE})
		slot, _ := c.nodes[1].placer.Find(c.topic.ID, 0)
		c.nodes[1].reopenReplica(slot, slot.Replica()) // as on a full disk
		flipFirstRecord(t, c.fs[0], 1)
		log := c.nodes[0].repair.logs.get(1).log.Segments()
		_ = log.Scrub(log.Segments()[1].First, func(int) error { return nil })
		c.awaitFaults([]int32{2}, []int32{1})

		if remedy := advice.ForPartition(c.awaitTopic(0, "payments"), 0, c.nodes[0].leaders, c.nodes[0].Up); remedy != "" {
			t.Errorf("the status advises to %s", remedy)
		}
		keep := adminapi.RecoverArguments{Keep: []adminapi.KeptReplica{{Topic: "payments", Node: 1}}}
		if r, err := adminOf(c.nodes[0]).PlanRecovery(t.Context(), keep); err != nil || r.Count != 1 || !strings.Contains(r.Partitions[0].Remedy, "is corrupt") {
			t.Errorf("plan with --keep = %+v, %v, want a warning that the survivor is corrupt", r, err)
		}
		if r, err := adminOf(c.nodes[0]).Recover(t.Context(), lose()); err != nil || r.Blocked != 1 || r.Partitions[0].Node != 2 {
			t.Fatalf("Recover = %+v, %v, want the partition blocked by node 2", r, err)
		}
		faults.Set()
		c.awaitPatched(0)
		c.awaitIntactOn(2)
	})
}

// The operator may have missed the output of the first run, so the second names the group again.
func TestRepeatedRecoveryNamesGroupsAgain(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 3, func(cfg *Config) { cfg.Settings.OffsetsPartitions = 1 })
		defer c.stopAll()
		m := c.withPartitionOn(2, 3)
		offsets, err := c.nodes[0].InternalTopic(t.Context(), metadata.OffsetsTopic)
		if err != nil {
			t.Fatal(err)
		}
		commitOffset(t, c.nodes[c.leader(offsets, 0)], "billing", m.topic(), 0, 5)
		advance(time.Second)
		m.stop(2)
		want := []adminapi.CommitBeyond{{Group: "billing", Topic: "payments", Committed: 5, NextOffset: 2}}
		for _, forced := range []int{1, 0} {
			if r, err := adminOf(c.nodes[0]).Recover(t.Context(), lose(3)); err != nil || r.Count != forced || !r.GroupsComplete || !slices.Equal(r.Groups, want) {
				t.Fatalf("Recover = %+v, %v, want %d partitions and the groups %+v", r, err, forced, want)
			}
		}
		m.write() // a reset to the new end would skip this record
		if r, err := adminOf(c.nodes[0]).Recover(t.Context(), lose(3)); err != nil || r.GroupsComplete || len(r.Groups) > 0 {
			t.Fatalf("Recover after a write = %+v, %v, want no group, and the list marked as incomplete", r, err)
		}
	})
}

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
