//go:build integration

package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A corrupt leader that can be neither patched nor rebuilt transfers leadership and does not get it
// back, even after a restart, until its file is restored. Meanwhile it follows and votes.
func TestCorruptReplicaAvoidsLeadership(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, nodetest.HoldRebuilds, func(t *testing.T, c *nodetest.Corruptible) {
		disks := c.RestartUnpatchable()
		c.CorruptLeader(disks, 0)
		c.AwaitLeader(2, 3)
		if _, offsets := nodetest.ReadAll(t, c.Node(c.Leader(c.Topic, 0)), c.Topic); len(offsets) != 30 {
			t.Fatalf("the new leader serves %v, want 30 batches", offsets)
		}
		for range 2 {
			c.AwaitFaults(nil, []int32{1})
			awaitInSync(c.Cluster, 2)
			if err := c.Node(3).ElectLeader(t.Context(), c.Topic, 0); !errors.Is(err, node.ErrPreferredNotAvailable) {
				t.Fatalf("ElectLeader = %v, want ErrPreferredNotAvailable", err)
			}
			// A leader that does not know of the fault yet may ask.
			_ = c.Node(c.Leader(c.Topic, 0)).Transfer(1, 1)
			c.WantStableFor(5 * time.Second)
			c.Stop(1)
			if err := c.Start(1); err != nil {
				t.Fatal(err)
			}
		}
		awaitInSync(c.Cluster, 2)
		down := c.Leader(c.Topic, 0)
		c.Stop(down)
		c.AwaitLeader(nodetest.ThirdNode(1, down))
		c.Produce(1)

		c.Stop(1)
		nodetest.FlipFirstRecord(t, disks[1], 0)
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		c.AwaitFaults(nil, nil)
		c.AwaitLeader(1)
	})
}

// A leader that cannot read what a follower lacks stays online, and is patched.
func TestCorruptionFoundByCatchUp(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.Stop(3)
		segments := len(nodetest.FilesOf(t, c.Disk(1), 1, ".log"))
		c.Produce(30)
		nodetest.FlipFirstRecord(t, c.Disk(1), segments+1)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		c.AwaitPatched(1)
		awaitInSync(c.Cluster, 2)
		c.Stop(2)
		c.Produce(1)
	})
}
