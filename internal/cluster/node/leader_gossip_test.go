//go:build integration

package node_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// The link between nodes 2 and 3 comes back in one direction first: node 3 connects to node 2 and
// sends its rows, and node 2 cannot connect to node 3 yet.
func TestLeadersAreKnownAfterOneWayLinkFault(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		onThree := c.Create(1, node.NewTopic{Name: "on-three", Assignment: [][]int32{{3}}})
		release := c.Net.Hold(c.Address(3), c.Address(2))
		nodetest.Advance(10 * time.Second)
		listener := c.Net.Route(c.Address(3), nil)
		nodetest.Advance(10 * time.Second) // the handshakes in progress time out
		release()
		nodetest.Eventually(t, "node 3 is connected to node 2", func() bool { return c.Node(3).Up(2) })

		onTwo := c.Create(1, node.NewTopic{Name: "on-two", Assignment: [][]int32{{2}}})
		nodetest.Advance(3 * time.Second)
		if l := c.Node(3).Leadership(onTwo, 0); l.Leader != 2 {
			t.Errorf("during the fault, node 3 reports %+v, want leader 2", l)
		}
		c.Stop(1) // node 2 now has no path to node 3, and drops its rows
		nodetest.Advance(3 * time.Second)
		c.Net.Route(c.Address(3), listener)
		nodetest.Eventually(t, "node 2 knows the leader on node 3", func() bool {
			return c.Node(2).Leadership(onThree, 0).Leader == 3
		})
	})
}

// A node whose link to another is down still tells clients which partitions that node leads, until
// no node can reach it.
func TestLeadersAreKnownAcrossBrokenLink(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		before := c.Create(2, node.NewTopic{Name: "before", Assignment: [][]int32{{3, 1, 2}}})
		defer c.Net.Hold(c.Address(3), c.Address(2))()
		n := c.Node(2)
		nodetest.Eventually(t, "the link to close", func() bool { return !n.Up(3) })
		during := c.Create(2, node.NewTopic{Name: "during", Assignment: [][]int32{{3}}})
		if a, b := n.Leadership(before, 0), n.Leadership(during, 0); a.Leader != 3 || b.Leader != 3 {
			t.Errorf("node 2 reports %+v and %+v, want leader 3", a, b)
		}
		c.Kill(3)
		nodetest.Advance(peers.StatusInterval + leadership.RelayInterval + time.Second)
		if l := n.Leadership(during, 0); l.Leader != -1 {
			t.Errorf("node 2 reports %+v after node 3 died, want no leader", l)
		}
	})
}
