package node

import (
	"testing"
	"testing/synctest"
	"time"
)

// A node whose link to another is down still tells clients which partitions that node leads, until
// no node can reach it.
func TestLeadersAreKnownAcrossBrokenLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		before := c.create(1, NewTopic{Name: "before", Assignment: [][]int32{{3, 1, 2}}})
		defer c.net.hold(c.founders[2], c.founders[1])()
		n := c.nodes[1]
		eventually(t, "the link to close", func() bool { return !n.Up(3) })
		during := c.create(1, NewTopic{Name: "during", Assignment: [][]int32{{3}}})
		if a, b := n.Leadership(before, 0), n.Leadership(during, 0); a.Leader != 3 || b.Leader != 3 {
			t.Errorf("node 2 reports %+v and %+v, want leader 3", a, b)
		}
		c.kill(2)
		advance(statusInterval + gossipRelayInterval + time.Second)
		if l := n.Leadership(during, 0); l.Leader != -1 {
			t.Errorf("node 2 reports %+v after node 3 died, want no leader", l)
		}
	})
}
