package partition

import (
	"slices"
	"testing"
)

// A new leader without work omits empty appends until it offers sleep. A follower that has the whole
// log and is then reported unreachable still needs such an append, as its probe.
func TestIdleNewLeaderProbesUnreachableFollower(t *testing.T) {
	c := newCluster(t, 1, func(c *cluster) { c.sleeps = true })
	slow := c.nodes[2]
	slow.frozen = true // delays the offer
	l := c.leader()
	follower, _ := c.others(l)
	l.scheduler.Unreachable(uint32(follower.n))
	c.run()
	slow.frozen = false
	c.until("sleep with a full ISR", func() bool {
		return len(l.p.Status().InSync) == 3 && !slices.ContainsFunc(c.nodes, func(n *clusterNode) bool {
			awake, _ := n.scheduler.Counts()
			return awake > 0
		})
	})
}
