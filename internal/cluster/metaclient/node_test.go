package metaclient_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A node stops at a command that it does not know, even one that would be rejected.
func TestNewerCommandStaysOutOfTheLog(t *testing.T) {
	nodetest.InClusterWith(t, 3, nodetest.AtOldestVersion, func(t *testing.T, c *nodetest.Cluster) {
		for _, n := range c.All() {
			if err := n.Metadata().ConfirmRetrying(t.Context()); err != nil {
				t.Fatal(err)
			}
			before := n.Metadata().Applied()
			err := n.Metadata().Execute(t.Context(), &metadata.CreateTopic{Name: "t", Provisional: true})
			if !errors.Is(err, metadata.ErrNotFinalized) || n.Metadata().Applied() != before {
				t.Errorf("node %d: %v; the log grew from %d to %d", n.NodeID(), err, before, n.Metadata().Applied())
			}
		}
	})
}

// Losing the metadata leader, by a crash or a freeze, never interrupts the others' leases.
func TestLeaseOutlastsMetadataFailover(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(c *nodetest.Cluster, leader int32) (undo func()){
		"killed": func(c *nodetest.Cluster, leader int32) func() { c.Kill(leader); return func() {} },
		"frozen": func(c *nodetest.Cluster, leader int32) func() { return c.Net.Freeze(c.Address(leader)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				leader, follower, third := c.Roles()
				defer lose(c, leader)()
				for range 2000 {
					if nodetest.Advance(10 * time.Millisecond); !c.Node(follower).Metadata().LeaseValid() || !c.Node(third).Metadata().LeaseValid() {
						t.Fatal("a lease expired")
					}
				}
			})
		})
	}
}

// After Refresh, every one of many concurrent callers sees a topic created earlier through another
// node.
func TestRefreshShowsWhatIsCommitted(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		for i := range 4 {
			name := fmt.Sprintf("topic%d", i)
			c.Create(nodetest.NthNode(i, 3), nodetest.NewTopic(name, 1, 3))
			var all sync.WaitGroup
			for _, n := range c.All() {
				for range 50 {
					all.Go(func() {
						if err := n.Refresh(t.Context()); err != nil {
							t.Errorf("node %d: %v", n.NodeID(), err)
						}
						if _, there := n.Topics().ByName(name); !there {
							t.Errorf("node %d does not show %s", n.NodeID(), name)
						}
					})
				}
			}
			all.Wait()
		}
	})
}

// No caller waits longer than 2 s, however many there are.
func TestRefreshFailsInTime(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		n := c.Node(1)
		c.Net.Isolate(c.Address(1))
		start := time.Now()
		var all sync.WaitGroup
		for range 1000 {
			all.Go(func() {
				if err := n.Refresh(t.Context()); err == nil {
					t.Error("Refresh succeeded on an isolated node")
				}
			})
		}
		all.Wait()
		if took := time.Since(start); took > metaclient.ConfirmTimeout {
			t.Errorf("Refresh took %v, want at most ConfirmTimeout", took)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Refresh(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("Refresh = %v, want context.Canceled", err)
		}
		c.Net.Reconnect(c.Address(1))
		nodetest.Eventually(t, "a successful Refresh", func() bool { return n.Refresh(t.Context()) == nil })
		c.StopAll()
		if err := n.Refresh(t.Context()); !errors.Is(err, raftgroup.ErrStopped) {
			t.Errorf("Refresh after Close = %v, want ErrStopped", err)
		}
	})
}
