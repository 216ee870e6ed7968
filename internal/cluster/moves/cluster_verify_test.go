//go:build integration

package moves_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Nothing has read the corrupt batch when the plan chooses the replicas that stay. The corrupt one
// is then patched, or an intact one stays in its place.
func TestLowerFactorKeepsOnlyVerifiedReplicas(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		factor    int
		corrupt   int32 // node ID
		patchable bool
	}{{1, 1, true}, {1, 1, false}, {2, 2, true}, {2, 2, false}} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
				disks := maps.Collect(c.Disks())
				if !test.patchable {
					disks = c.RestartUnpatchable()
				}
				nodetest.FlipFirstRecord(t, disks[test.corrupt], 1)
				c.SetFactor(test.factor)
				c.AwaitIntactOn(test.factor)
			})
		})
	}
}

// The operator has chosen the corrupt replica, so the move waits and no copy is deleted.
func TestMoveToCorruptReplicaWaitsForItsRepair(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		disks := c.RestartUnpatchable()
		nodetest.FlipFirstRecord(t, disks[2], 1)
		c.PinTo(2)
		nodetest.Advance(10 * time.Second)
		if p := c.AwaitTopic(1, "payments").Partitions[0].Placement(); !slices.Equal(metadata.NodesOf(p.Voters), []int32{1, 2, 3}) {
			t.Fatalf("voters = %x, want all three", p.Voters)
		}
		nodetest.FlipFirstRecord(t, disks[2], 1)
		c.AwaitIntactOn(1)
	})
}

// The leader cannot ask for all these verifications within moves.StepTimeout. The slow link stands
// in for thousands of partitions on a fast one.
func TestManySimultaneousMovesAreAllVerified(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		const partitions = 200
		c := nodetest.StartCluster(t, 4)
		defer c.StopAll()
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: slices.Repeat([][]int32{{3, 1, 4}}, partitions)})
		c.Leader(topic, partitions-1)
		slow := memnet.Fault{Latency: 300 * time.Millisecond}
		c.Net.SetFault(slow, memnet.Link{c.Address(3), c.Address(1)}, memnet.Link{c.Address(3), c.Address(2)})
		var moves []metadata.Move
		for i := range int32(partitions) {
			moves = append(moves, metadata.Move{PartitionID: metadata.PartitionID{Topic: topic.ID, Partition: i}, Nodes: []int32{3, 1, 2}})
		}
		if err := c.Node(1).Admin.Reassign(t.Context(), moves); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(time.Minute)
		nodetest.Eventually(t, "the end of all moves", func() bool { return !nodetest.IsMoving(c.AwaitTopic(1, "payments")) })
	})
}
