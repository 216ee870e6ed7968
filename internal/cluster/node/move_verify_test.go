package node_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// awaitIntactOn waits until the partition has settled on a number of nodes, and checks that each of
// them can read every record.
func awaitIntactOn(c *nodetest.Corruptible, replicas int) {
	c.T.Helper()
	var p metadata.Partition
	nodetest.Eventually(c.T, fmt.Sprint(replicas, " settled replicas"), func() bool {
		p = c.AwaitTopic(0, "payments").Partitions[0]
		return p.Settled() && len(p.Replicas) == replicas
	})
	for _, node := range p.Replicas {
		for offset := range batch.Offset(c.Next) {
			if err := nodetest.ReadAt(c.Nodes[node-1], c.Topic, offset); err != nil {
				c.T.Fatalf("offset %d on node %d, which stays: %v", offset, node, err)
			}
		}
	}
}

func setFactor(c *nodetest.Corruptible, factor int) {
	c.T.Helper()
	moves, err := c.Nodes[0].Admin.PlanReplicationFactor(c.T.Context(), c.AwaitTopic(0, "payments"), factor)
	if err == nil {
		err = c.Nodes[0].Admin.Reassign(c.T.Context(), moves)
	}
	if err != nil {
		c.T.Fatal(err)
	}
}

func partitionMoves(c *nodetest.Corruptible) *nodetest.MovingPartition {
	return &nodetest.MovingPartition{Cluster: c.Cluster, ID: metadata.PartitionID{Topic: c.Topic.ID}}
}

// pinTo starts a move to nodes that an operator has chosen.
func pinTo(c *nodetest.Corruptible, nodes ...int32) {
	c.T.Helper()
	if err := c.Nodes[0].Admin.Reassign(c.T.Context(), []metadata.Move{{PartitionID: partitionMoves(c).ID, Nodes: nodes, Pinned: true}}); err != nil {
		c.T.Fatal(err)
	}
}

// restartWithSegmentFault restarts node 2, and then injects a fault into its second segment.
func restartWithSegmentFault(c *nodetest.Corruptible, fault errfs.Fault) *errfs.Faults {
	c.T.Helper()
	faults := restartWithFaults(c.Cluster, 1)
	c.MustRestart(1)
	awaitInSync(c.Cluster, 2)
	fault.Path = nodetest.FilesOf(c.T, c.FS[1], 1, ".log")[1]
	faults.Set(fault)
	return faults
}

// Nothing has read the corrupt batch when the plan chooses the replicas that stay. The corrupt one
// is then patched, or an intact one stays in its place.
func TestLowerFactorKeepsOnlyVerifiedReplicas(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		factor, corrupt int
		patchable       bool
	}{{1, 0, true}, {1, 0, false}, {2, 1, true}, {2, 1, false}} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
				disks := c.FS
				if !test.patchable {
					disks = c.RestartUnpatchable()
				}
				nodetest.FlipFirstRecord(t, disks[test.corrupt], 1)
				setFactor(c, test.factor)
				awaitIntactOn(c, test.factor)
			})
		})
	}
}

// The operator has chosen the corrupt replica, so the move waits and no copy is deleted.
func TestMoveToCorruptReplicaWaitsForItsRepair(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		disks := c.RestartUnpatchable()
		nodetest.FlipFirstRecord(t, disks[1], 1)
		pinTo(c, 2)
		nodetest.Advance(10 * time.Second)
		if p := c.AwaitTopic(0, "payments").Partitions[0].Placement(); !slices.Equal(metadata.NodesOf(p.Voters), []int32{1, 2, 3}) {
			t.Fatalf("voters = %x, want all three", p.Voters)
		}
		nodetest.FlipFirstRecord(t, disks[1], 1)
		awaitIntactOn(c, 1)
	})
}

// A move waits for a corrupt replica that cannot be rebuilt while it is the only one that is to
// stay. The status advises to cancel the move, and the replica is then rebuilt.
func TestCanceledMoveLetsCorruptReplicaBeRebuilt(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		disk := c.FS[1]
		faults := restartWithSegmentFault(c, errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Errno: syscall.EIO})
		nodetest.FlipFirstRecord(t, disk, 1)
		pinTo(c, 2)
		nodetest.Advance(20 * time.Second) // the next attempt to patch is seconds away
		s, err := c.Nodes[0].Admin.Status(t.Context(), adminapi.StatusArguments{Listed: 1})
		if err != nil || len(s.Partitions) != 1 || !strings.Contains(s.Partitions[0].WaitsFor, "`oncemq cluster cancel-moves payments`") {
			t.Fatalf("Status lists %+v, %v, want the advice to cancel the move", s.Partitions, err)
		}
		faults.Set() // the new replica's files have the same names
		partitionMoves(c).MoveTo()
		awaitRebuilt(c, 1)
		awaitIntactOn(c, 3)
	})
}

// An operator may cancel a move to spare the disks, so that must not start another verification.
func TestCanceledMoveVerifiesNothingAgain(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		faults := restartWithSegmentFault(c, errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Delay: 5 * time.Second})
		partitionMoves(c).MoveTo(1, 2)
		nodetest.Advance(2 * time.Second)
		read := c.Nodes[0].RepairStats().ScrubbedBytes
		partitionMoves(c).MoveTo()
		faults.Set()
		awaitIntactOn(c, 3)
		nodetest.Advance(5 * time.Second)
		if now := c.Nodes[0].RepairStats().ScrubbedBytes; read == 0 || now != read {
			t.Errorf("node 1 has read %d bytes before the cancellation and %d in all, want one verification", read, now)
		}
	})
}

// The leader cannot ask for all these verifications within moves.StepTimeout. The slow link stands
// in for thousands of partitions on a fast one.
func TestManySimultaneousMovesAreAllVerified(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const partitions = 200
		c := nodetest.StartCluster(t, 4)
		defer c.StopAll()
		topic := c.Create(0, node.NewTopic{Name: "payments", Assignment: slices.Repeat([][]int32{{3, 1, 4}}, partitions)})
		c.Leader(topic, partitions-1)
		slow := memnet.Fault{Latency: 300 * time.Millisecond}
		c.Net.SetFault(slow, memnet.Link{c.Founders[2], c.Founders[0]}, memnet.Link{c.Founders[2], c.Founders[1]})
		var moves []metadata.Move
		for i := range int32(partitions) {
			moves = append(moves, metadata.Move{PartitionID: metadata.PartitionID{Topic: topic.ID, Partition: i}, Nodes: []int32{3, 1, 2}})
		}
		if err := c.Nodes[0].Admin.Reassign(t.Context(), moves); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(time.Minute)
		nodetest.Eventually(t, "the end of all moves", func() bool { return !nodetest.IsMoving(c.AwaitTopic(0, "payments")) })
	})
}

// Node 2 reads two large logs slowly. When the first one's move is canceled, it stops reading that
// log and takes a small one that was queued last.
func TestVerifierDropsCanceledMoveAndTakesSmallestLog(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		canceled, large, small := c.Topic, c.CreateOn("large", nil, 0, 1, 2), c.CreateOn("small", nil, 0, 1, 2)
		c.Topic, c.Next = large, 0
		c.Produce(30)
		faults := restartWithFaults(c.Cluster, 1)
		c.MustRestart(1)
		awaitInSync(c.Cluster, 4)
		slow := func(path string) errfs.Fault {
			return errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Path: path, Delay: 20 * time.Second}
		}
		first := nodetest.FilesOf(t, c.FS[1], 1, ".log")
		brief := slow(first[0])
		brief.Delay = 2 * time.Second
		faults.Set(brief, slow(first[1]), slow(nodetest.FilesOf(t, c.FS[1], 2, ".log")[0]))
		defer faults.Set()
		move := func(topic *metadata.Topic, nodes ...int32) {
			(&nodetest.MovingPartition{Cluster: c.Cluster, ID: metadata.PartitionID{Topic: topic.ID}}).MoveTo(nodes...)
			nodetest.Advance(500 * time.Millisecond)
		}
		move(canceled, 1, 2)
		move(large, 1, 2)
		move(small, 1, 2)
		move(canceled)
		if took := nodetest.Eventually(t, "the small move", func() bool { return !nodetest.IsMoving(c.AwaitTopic(0, "small")) }); took > 15*time.Second {
			t.Errorf("the small move took %v of virtual time", took)
		}
	})
}
