package node

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// awaitIntactOn waits until the partition has settled on a number of nodes, and checks that each of
// them can read every record.
func (c *corruptible) awaitIntactOn(replicas int) {
	c.t.Helper()
	var p metadata.Partition
	eventually(c.t, fmt.Sprint(replicas, " settled replicas"), func() bool {
		p = c.awaitTopic(0, "payments").Partitions[0]
		return p.Settled() && len(p.Replicas) == replicas
	})
	for _, node := range p.Replicas {
		for offset := range batch.Offset(c.next) {
			if err := readAt(c.nodes[node-1], c.topic, offset); err != nil {
				c.t.Fatalf("offset %d on node %d, which stays: %v", offset, node, err)
			}
		}
	}
}

func (c *corruptible) setFactor(factor int) {
	c.t.Helper()
	moves, err := adminOf(c.nodes[0]).PlanReplicationFactor(c.t.Context(), c.awaitTopic(0, "payments"), factor)
	if err == nil {
		err = adminOf(c.nodes[0]).Reassign(c.t.Context(), moves)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *corruptible) moving() *movingPartition {
	return &movingPartition{testCluster: c.testCluster, id: metadata.PartitionID{Topic: c.topic.ID}}
}

// pinTo starts a move to nodes that an operator has chosen.
func (c *corruptible) pinTo(nodes ...int32) {
	c.t.Helper()
	if err := adminOf(c.nodes[0]).Reassign(c.t.Context(), []metadata.Move{{PartitionID: c.moving().id, Nodes: nodes, Pinned: true}}); err != nil {
		c.t.Fatal(err)
	}
}

// restartWithSegmentFault restarts node 2, and then injects a fault into its second segment.
func (c *corruptible) restartWithSegmentFault(fault errfs.Fault) *errfs.Faults {
	c.t.Helper()
	faults := c.restartWithFaults(1)
	c.mustRestart(1)
	c.awaitInSync(2)
	fault.Path = filesOf(c.t, c.fs[1], 1, ".log")[1]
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
			runCorruptible(t, func(t *testing.T, c *corruptible) {
				disks := c.fs
				if !test.patchable {
					disks = c.restartUnpatchable()
				}
				flipFirstRecord(t, disks[test.corrupt], 1)
				c.setFactor(test.factor)
				c.awaitIntactOn(test.factor)
			})
		})
	}
}

// The operator has chosen the corrupt replica, so the move waits and no copy is deleted.
func TestMoveToCorruptReplicaWaitsForItsRepair(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		disks := c.restartUnpatchable()
		flipFirstRecord(t, disks[1], 1)
		c.pinTo(2)
		advance(10 * time.Second)
		if p := c.awaitTopic(0, "payments").Partitions[0].Placement(); !slices.Equal(metadata.NodesOf(p.Voters), []int32{1, 2, 3}) {
			t.Fatalf("voters = %x, want all three", p.Voters)
		}
		flipFirstRecord(t, disks[1], 1)
		c.awaitIntactOn(1)
	})
}

// A move waits for a corrupt replica that cannot be rebuilt while it is the only one that is to
// stay. The status advises to cancel the move, and the replica is then rebuilt.
func TestCanceledMoveLetsCorruptReplicaBeRebuilt(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		disk := c.fs[1]
		faults := c.restartWithSegmentFault(errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Errno: syscall.EIO})
		flipFirstRecord(t, disk, 1)
		c.pinTo(2)
		advance(20 * time.Second) // the next attempt to patch is seconds away
		s, err := adminOf(c.nodes[0]).Status(t.Context(), adminapi.StatusArguments{Listed: 1})
		if err != nil || len(s.Partitions) != 1 || !strings.Contains(s.Partitions[0].WaitsFor, "`oncemq cluster cancel-moves payments`") {
			t.Fatalf("Status lists %+v, %v, want the advice to cancel the move", s.Partitions, err)
		}
		faults.Set() // the new replica's files have the same names
		c.moving().moveTo()
		c.awaitRebuilt(1)
		c.awaitIntactOn(3)
	})
}

// An operator may cancel a move to spare the disks, so that must not start another verification.
func TestCanceledMoveVerifiesNothingAgain(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		faults := c.restartWithSegmentFault(errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Delay: 5 * time.Second})
		c.moving().moveTo(1, 2)
		advance(2 * time.Second)
		read := c.nodes[0].RepairStats().ScrubbedBytes
		c.moving().moveTo()
		faults.Set()
		c.awaitIntactOn(3)
		advance(5 * time.Second)
		if now := c.nodes[0].RepairStats().ScrubbedBytes; read == 0 || now != read {
			t.Errorf("node 1 has read %d bytes before the cancellation and %d in all, want one verification", read, now)
		}
	})
}

// The leader cannot ask for all these verifications within reconcileTimeout. The slow link stands
// in for thousands of partitions on a fast one.
func TestManySimultaneousMovesAreAllVerified(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const partitions = 200
		c := startCluster(t, 4)
		defer c.stopAll()
		topic := c.create(0, NewTopic{Name: "payments", Assignment: slices.Repeat([][]int32{{3, 1, 4}}, partitions)})
		c.leader(topic, partitions-1)
		slow := memnet.Fault{Latency: 300 * time.Millisecond}
		c.net.SetFault(slow, memnet.Link{c.founders[2], c.founders[0]}, memnet.Link{c.founders[2], c.founders[1]})
		var moves []metadata.Move
		for i := range int32(partitions) {
			moves = append(moves, metadata.Move{PartitionID: metadata.PartitionID{Topic: topic.ID, Partition: i}, Nodes: []int32{3, 1, 2}})
		}
		if err := adminOf(c.nodes[0]).Reassign(t.Context(), moves); err != nil {
			t.Fatal(err)
		}
		advance(time.Minute)
		eventually(t, "the end of all moves", func() bool { return !isMoving(c.awaitTopic(0, "payments")) })
	})
}

// Node 2 reads two large logs slowly. When the first one's move is canceled, it stops reading that
// log and takes a small one that was queued last.
func TestVerifierDropsCanceledMoveAndTakesSmallestLog(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		canceled, large, small := c.topic, c.createOn("large", nil, 0, 1, 2), c.createOn("small", nil, 0, 1, 2)
		c.topic, c.next = large, 0
		c.produce(30)
		faults := c.restartWithFaults(1)
		c.mustRestart(1)
		c.awaitInSync(4)
		slow := func(path string) errfs.Fault {
			return errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Path: path, Delay: 20 * time.Second}
		}
		first := filesOf(t, c.fs[1], 1, ".log")
		brief := slow(first[0])
		brief.Delay = 2 * time.Second
		faults.Set(brief, slow(first[1]), slow(filesOf(t, c.fs[1], 2, ".log")[0]))
		defer faults.Set()
		move := func(topic *metadata.Topic, nodes ...int32) {
			(&movingPartition{testCluster: c.testCluster, id: metadata.PartitionID{Topic: topic.ID}}).moveTo(nodes...)
			advance(500 * time.Millisecond)
		}
		move(canceled, 1, 2)
		move(large, 1, 2)
		move(small, 1, 2)
		move(canceled)
		if took := eventually(t, "the small move", func() bool { return !isMoving(c.awaitTopic(0, "small")) }); took > 15*time.Second {
			t.Errorf("the small move took %v of virtual time", took)
		}
	})
}
