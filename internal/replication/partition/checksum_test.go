package partition

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// diverge adds a producer to one node's table without a log entry, and has the leader store a batch
// a minute later.
func (c *cluster) diverge(leader, wrong *clusterNode) {
	leader.stored(batchOf(7, 0, 0, 1, []byte("x")))
	c.wantDiverged()
	wrong.p.sm.table.Record(batch.Identity{ID: 666}, 0, 0)
	c.Advance(maxClockInterval)
	leader.stored(batchOf(7, 0, 1, 1, []byte("x")))
}

func (c *cluster) wantDiverged(want ...*clusterNode) {
	c.T.Helper()
	c.Advance(time.Second)
	for _, n := range c.nodes {
		if s := n.p.Status(); !n.Stopped && (s.Diverged != slices.Contains(want, n) || s.Offline != nil) {
			c.T.Fatalf("node %d: %+v", n.ID, s)
		}
	}
}

// A follower with a different table detects it, keeps replicating and voting, and lets the other
// follower lead although that one is second in the campaign order.
func TestDivergedFollowerAvoidsLeadership(t *testing.T) {
	c := newCluster(t, 1, nil)
	leader, wrong, right := c.leader(), c.nodes[1], c.nodes[2]
	c.diverge(leader, wrong)
	c.wantDiverged(wrong)
	leader.Kill(true)
	if next := c.leader(leader.ID); next != right {
		t.Fatalf("node %d leads", next.ID)
	}
	right.stored(batchOf(7, 0, 2, 1, []byte("x")))
	wrong.Kill(true)
	wrong.Start()
	c.wantDiverged()
}

// Both followers detect a diverged leader. Without it they continue and agree with each other.
func TestFollowersDetectDivergedLeader(t *testing.T) {
	c := newCluster(t, 1, nil)
	wrong := c.leader()
	c.diverge(wrong, wrong)
	c.wantDiverged(c.others(wrong))
	wrong.Kill(true)
	next := c.leader(wrong.ID)
	wrong.Start()
	c.Advance(maxClockInterval)
	next.stored(batchOf(7, 0, 2, 1, []byte("x")))
	c.wantDiverged()
}

// A mismatch found while replaying a faulty leader's checksum lasts only until the next checksum,
// however soon that follows.
func TestNextMatchingChecksumClearsDivergence(t *testing.T) {
	c := newCluster(t, 1, nil)
	p, now := c.nodes[1].p.sm, c.Clock.Now()
	must(t, checksumCommand{p.table.Checksum() + 1}.apply(p, now))
	found := p.raft.Diverged()
	if must(t, checksumCommand{p.table.Checksum()}.apply(p, now)); !found || p.raft.Diverged() {
		t.Errorf("diverged = %v, then %v; want true, then false", found, p.raft.Diverged())
	}
}
