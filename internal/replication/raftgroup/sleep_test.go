package raftgroup_test

import (
	"slices"
	"testing"
)

// A new leader without work omits empty appends until it offers sleep. A follower that has the whole
// log and is then reported unreachable still needs such an append, as its probe.
func TestIdleNewLeaderProbesUnreachableFollower(t *testing.T) {
	c := newCluster(t, 1, func(c *cluster) { c.sleeps = true })
	slow := c.nodes[2]
	slow.Frozen = true // delays the offer
	l := c.leader()
	follower, _ := c.others(l)
	l.Scheduler.Unreachable(uint32(follower.ID))
	c.Run()
	slow.Frozen = false
	c.Until("sleep with a full ISR", func() bool {
		return len(l.p.Status().InSync) == 3 && !slices.ContainsFunc(c.nodes, func(n *clusterNode) bool {
			awake, _ := n.Scheduler.Counts()
			return awake > 0
		})
	})
}
