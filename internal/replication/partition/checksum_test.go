package partition

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// diverge plants a producer into the table of a node that no entry has brought, and has the leader store a batch a minute later.
func (c *cluster) diverge(leader, wrong *clusterNode) {
	leader.stored(batchOf(7, 0, 0, 1, []byte("x")))
	c.wantDiverged()
	wrong.p.sm.table.Record(batch.Identity{ID: 666}, 0)
	c.pass(maxClockInterval)
	leader.stored(batchOf(7, 0, 1, 1, []byte("x")))
}

func (c *cluster) wantDiverged(want ...*clusterNode) {
	c.t.Helper()
	c.pass(time.Second)
	for _, n := range c.nodes {
		if s := n.p.Status(); !n.stopped && (s.Diverged != slices.Contains(want, n) || s.Offline != nil) {
			c.t.Fatalf("node %d: %+v", n.n, s)
		}
	}
}

// A follower with another table finds out, stores and votes on, and leaves leading to the other one, which would be second by rank.
func TestFollowerDiverges(t *testing.T) {
	c := newCluster(t, 1, nil)
	leader, wrong, right := c.leader(), c.nodes[1], c.nodes[2]
	c.diverge(leader, wrong)
	c.wantDiverged(wrong)
	leader.kill(true)
	if next := c.leader(leader.n); next != right {
		t.Fatalf("node %d leads", next.n)
	}
	right.stored(batchOf(7, 0, 2, 1, []byte("x")))
	wrong.kill(true)
	wrong.start()
	c.wantDiverged()
}

// When the leader is the wrong one both followers say so. Without it they go on, and agree with each other.
func TestLeaderDiverges(t *testing.T) {
	c := newCluster(t, 1, nil)
	wrong := c.leader()
	c.diverge(wrong, wrong)
	c.wantDiverged(c.others(wrong))
	wrong.kill(true)
	next := c.leader(wrong.n)
	wrong.start()
	c.pass(maxClockInterval)
	next.stored(batchOf(7, 0, 2, 1, []byte("x")))
	c.wantDiverged()
}

// What a replica finds when it replays the checksum of a wrong leader lasts only until the next one, however soon that comes.
func TestDivergenceOfOldEndsInAReplay(t *testing.T) {
	c := newCluster(t, 1, nil)
	p, now := c.nodes[1].p.sm, c.clock.Now()
	p.verifyChecksum(now, p.table.Checksum()+1)
	found := p.Diverged()
	if p.verifyChecksum(now, p.table.Checksum()); !found || p.Diverged() {
		t.Errorf("diverged: %v, and then %v", found, p.Diverged())
	}
}
