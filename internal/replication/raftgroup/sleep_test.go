package raftgroup_test

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/steptest"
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
		return len(l.p.Status().InSync) == 3 && c.asleep()
	})
}

// asleep reports whether no replica gets ticks.
func (c *cluster) asleep() bool {
	return !slices.ContainsFunc(c.nodes, func(n *clusterNode) bool {
		awake, _ := n.Scheduler.Counts()
		return awake > 0
	})
}

// A Raft group may fall asleep as soon as a slow follower has caught up. What the replicas knew of
// that follower at their last tick must not prevent a later transfer to it.
func TestSleepingGroupTransfersToRecoveredFollower(t *testing.T) {
	for name, setFault := range map[string]func(c *cluster, n *clusterNode, on bool){
		"slow disk": func(_ *cluster, n *clusterNode, on bool) { n.Frozen = on },
		"lost responses": func(c *cluster, n *clusterNode, on bool) {
			c.Lose = func(p steptest.Packet) bool { return on && p.From == n.ID }
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 1, func(c *cluster) { c.sleeps = true })
			slow := c.nodes[2]
			setFault(c, slow, true)
			leader := c.leader()
			c.Advance(1500 * time.Millisecond)

			setFault(c, slow, false)
			c.Until("sleep", c.asleep)
			c.Advance(20 * time.Second) // the node forgets its slow flushes

			leader.p.ElectLeader(slow.ReplicaID())
			c.Advance(time.Second)
			if status := slow.p.Status(); !status.Ready {
				t.Errorf("leader = %x, want the recovered follower %x", status.Leader, slow.ReplicaID())
			}
		})
	}
}

// A sleeping follower still declines the leadership while its node's latest flushes were slow.
func TestSleepingFollowerWithSlowDiskDeclinesTransfer(t *testing.T) {
	c := newCluster(t, 1, func(c *cluster) { c.sleeps = true })
	slow := c.nodes[2]
	slow.Frozen = true
	leader := c.leader()
	c.Advance(1500 * time.Millisecond)
	slow.Frozen = false
	c.Until("sleep", c.asleep)

	leader.p.ElectLeader(slow.ReplicaID())
	c.Advance(time.Second)
	if status := leader.p.Status(); !status.Ready {
		t.Errorf("leader = %x, want %x to keep leading", status.Leader, leader.ReplicaID())
	}
}
