package partition

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Followers of the first release send no health report. A leader with a hung disk still fails over.
func TestStalledLeaderResignsWithoutReports(t *testing.T) {
	c := newCluster(t, 350, nil)
	c.lose = func(p packet) bool {
		if typ := p.m.GetType(); typ == pb.MsgHeartbeatResp || typ == pb.MsgTimeoutNow {
			p.m.Commit = nil
		}
		return false
	}
	old, _ := stallLeader(c)
	before := c.clock.Now()
	next := c.leader(old.n)
	if took := c.clock.Now().Sub(before); took > 2500*time.Millisecond {
		t.Errorf("failover took %v, want at most 2.5s", took)
	}
	if base := next.stored(sequence(1)); base != 1 {
		t.Errorf("offset = %d, want 1", base)
	}
}

// Followers whose last flush happened to span a tick do not make a leader tolerate a longer stall.
func TestFlushAcrossTickDoesNotDelayResignation(t *testing.T) {
	failover := func(reportedTicks uint64) time.Duration {
		c := newCluster(t, 351, nil)
		c.lose = func(p packet) bool {
			if p.m.GetType() == pb.MsgHeartbeatResp {
				p.m.Commit = new(p.m.GetCommit() | reportedTicks)
			}
			return false
		}
		old, _ := stallLeader(c)
		before := c.clock.Now()
		c.leader(old.n)
		return c.clock.Now().Sub(before)
	}
	if none, one, two := failover(0), failover(1), failover(2); one != none || two <= none {
		t.Errorf("failover took %v, %v and %v with reports of 0, 1 and 2 ticks, want only the last to be longer", none, one, two)
	}
}

// loseBatches drops the appends with batches on the links that lost selects.
func loseBatches(c *cluster, lost func(p packet) bool) {
	c.lose = func(p packet) bool {
		for _, e := range p.m.GetEntries() {
			if len(e.GetData()) > 0 && lost(p) {
				return true
			}
		}
		return false
	}
}

// A leader whose batches reach no follower is replaced, even if its request to campaign is lost
// too. Its longer log does not win the election.
func TestStarvedFollowersReplaceLeader(t *testing.T) {
	for seed := range uint64(6) {
		c := newCluster(t, 360+seed, nil)
		old := c.leader()
		old.stored(sequence(0))
		loseBatches(c, func(p packet) bool { return p.from == old.n })
		batches := c.lose
		c.lose = func(p packet) bool { return batches(p) || seed%2 == 0 && p.m.GetType() == pb.MsgTimeoutNow }
		old.submit(sequence(1), -1)
		before := c.clock.Now()
		next := c.leader(old.n)
		if took := c.clock.Now().Sub(before); took > 7*time.Second {
			t.Errorf("seed %d: failover took %v, want at most 7s", seed, took)
		}
		if base := next.stored(sequence(1)); base != 1 {
			t.Errorf("seed %d: offset = %d, want 1", seed, base)
		}
	}
}

// The loss may also stall the connection that carries heartbeats, so that a follower responds only
// for a moment after each reconnection.
func TestStarvedFollowerThatKeepsReconnectingCounts(t *testing.T) {
	c := newCluster(t, 366, nil)
	old := c.leader()
	old.stored(sequence(0))
	flapping, _ := c.others(old)
	loseBatches(c, func(p packet) bool { return p.from == old.n })
	batches, before := c.lose, c.clock.Now()
	c.lose = func(p packet) bool {
		cut := c.clock.Now().Sub(before)%(4*time.Second) < 3*time.Second
		return batches(p) || cut && p.from == old.n && p.to == flapping.n
	}
	old.submit(sequence(1), -1)
	c.leader(old.n)
	if took := c.clock.Now().Sub(before); took > 7*time.Second {
		t.Errorf("failover took %v, want at most 7s", took)
	}
}

// A leader keeps leading if another one could not commit either.
func TestLeaderStaysIfOthersCouldNotCommit(t *testing.T) {
	for name, fault := range map[string]func(c *cluster, l, a, b *clusterNode){
		"both followers' disks hang":   func(_ *cluster, _, a, b *clusterNode) { a.frozen, b.frozen = true, true },
		"all disks hang":               func(_ *cluster, l, a, b *clusterNode) { l.frozen, a.frozen, b.frozen = true, true, true },
		"its and a follower's hang":    func(_ *cluster, l, a, _ *clusterNode) { l.frozen, a.frozen = true, true },
		"a needed follower is stopped": func(_ *cluster, _, a, _ *clusterNode) { a.kill(false) },
		"a needed follower gets no batches": func(c *cluster, _, a, _ *clusterNode) {
			loseBatches(c, func(p packet) bool { return p.to == a.n })
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 370, func(c *cluster) { c.minInSync = 3 })
			l := c.leader()
			c.until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
			a, b := c.others(l)
			term := l.p.Status().Term
			fault(c, l, a, b)
			p := l.submit(sequence(0), -1)
			c.advance(20 * time.Second)
			if st := l.p.Status(); !st.Ready || st.Term != term || p.ended() {
				t.Errorf("status = %+v, batch done = %v; want the same leader with the batch waiting", st, p.ended())
			}
		})
	}
}

// The backoff from earlier faults does not slow the failover from a new one, although every replica
// has resigned before.
func TestBackoffDoesNotDelayLaterFailovers(t *testing.T) {
	for name, kind := range map[string]struct {
		fault func(c *cluster, l *clusterNode)
		limit time.Duration
	}{
		"disk": {func(_ *cluster, l *clusterNode) { l.frozen = true }, 1500 * time.Millisecond},
		"link": {func(c *cluster, l *clusterNode) { loseBatches(c, func(p packet) bool { return p.from == l.n }) }, 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 380, nil)
			for round := range 8 {
				old := c.leader()
				kind.fault(c, old)
				old.submit(sequence(2*round), -1)
				before := c.clock.Now()
				next := c.leader(old.n)
				if took := c.clock.Now().Sub(before); took > kind.limit {
					t.Fatalf("failover %d took %v, want at most %v", round+1, took, kind.limit)
				}
				old.frozen, c.lose = false, nil
				next.stored(sequence(2 * round))
				c.advance(11 * time.Second)
				next.stored(sequence(2*round + 1))
				c.advance(time.Second)
			}
		})
	}
}
