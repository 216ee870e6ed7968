//go:build integration

package node_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// restartWithSegmentFault restarts node 2, and then injects a fault into its second segment.
func restartWithSegmentFault(c *nodetest.Corruptible, fault errfs.Fault) *errfs.Faults {
	c.T.Helper()
	faults := restartWithFaults(c.Cluster, 2)
	c.MustRestart(2)
	awaitInSync(c.Cluster, 2)
	fault.Path = nodetest.FilesOf(c.T, c.Disk(2), 1, ".log")[1]
	faults.Set(fault)
	return faults
}

// A move waits for a corrupt replica that cannot be rebuilt while it is the only one that is to
// stay. The status advises to cancel the move, and the replica is then rebuilt.
func TestCanceledMoveLetsCorruptReplicaBeRebuilt(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		disk := c.Disk(2)
		faults := restartWithSegmentFault(c, errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Errno: syscall.EIO})
		nodetest.FlipFirstRecord(t, disk, 1)
		c.PinTo(2)
		nodetest.Advance(20 * time.Second) // the next attempt to patch is seconds away
		s, err := c.Node(1).Admin.Status(t.Context(), adminapi.StatusArguments{Listed: 1})
		if err != nil || len(s.Partitions) != 1 || !strings.Contains(s.Partitions[0].WaitsFor, "`oncemq cluster cancel-moves payments`") {
			t.Fatalf("Status lists %+v, %v, want the advice to cancel the move", s.Partitions, err)
		}
		faults.Set() // the new replica's files have the same names
		c.PartitionMoves().MoveTo()
		c.AwaitRebuilt(2)
		c.AwaitIntactOn(3)
	})
}

// An operator may cancel a move to spare the disks, so that must not start another verification.
func TestCanceledMoveVerifiesNothingAgain(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		faults := restartWithSegmentFault(c, errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Delay: 5 * time.Second})
		c.PartitionMoves().MoveTo(1, 2)
		nodetest.Advance(2 * time.Second)
		read := c.Node(1).RepairStats().ScrubbedBytes
		c.PartitionMoves().MoveTo()
		faults.Set()
		c.AwaitIntactOn(3)
		nodetest.Advance(5 * time.Second)
		if now := c.Node(1).RepairStats().ScrubbedBytes; read == 0 || now != read {
			t.Errorf("node 1 has read %d bytes before the cancellation and %d in all, want one verification", read, now)
		}
	})
}

// Node 2 reads two large logs slowly. When the first one's move is canceled, it stops reading that
// log and takes a small one that was queued last.
func TestVerifierDropsCanceledMoveAndTakesSmallestLog(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		canceled, large, small := c.Topic, c.CreateOn("large", nil, 1, 2, 3), c.CreateOn("small", nil, 1, 2, 3)
		c.Topic, c.Next = large, 0
		c.Produce(30)
		faults := restartWithFaults(c.Cluster, 2)
		c.MustRestart(2)
		awaitInSync(c.Cluster, 4)
		slow := func(path string) errfs.Fault {
			return errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Path: path, Delay: 20 * time.Second}
		}
		first := nodetest.FilesOf(t, c.Disk(2), 1, ".log")
		brief := slow(first[0])
		brief.Delay = 2 * time.Second
		faults.Set(brief, slow(first[1]), slow(nodetest.FilesOf(t, c.Disk(2), 2, ".log")[0]))
		defer faults.Set()
		move := func(topic *metadata.Topic, nodes ...int32) {
			(&nodetest.MovingPartition{Cluster: c.Cluster, ID: metadata.PartitionID{Topic: topic.ID}}).MoveTo(nodes...)
			nodetest.Advance(500 * time.Millisecond)
		}
		move(canceled, 1, 2)
		move(large, 1, 2)
		move(small, 1, 2)
		move(canceled)
		if took := nodetest.Eventually(t, "the small move", func() bool { return !nodetest.IsMoving(c.AwaitTopic(1, "small")) }); took > 15*time.Second {
			t.Errorf("the small move took %v of virtual time", took)
		}
	})
}
