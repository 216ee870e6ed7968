package raftgroup_test

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/testutil/steptest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// Followers of the first release send no health report. A leader with a hung disk still fails over.
func TestStalledLeaderResignsWithoutReports(t *testing.T) {
	c := newCluster(t, 350)
	c.Lose = func(p steptest.Packet) bool {
		if typ := p.Message.GetType(); typ == pb.MsgHeartbeatResp || typ == pb.MsgTimeoutNow {
			p.Message.Commit = nil
		}
		return false
	}
	old, _ := stallLeader(c)
	before := c.Clock.Now()
	next := c.leader(old.ID)
	if took := c.Clock.Now().Sub(before); took > 2500*time.Millisecond {
		t.Errorf("failover took %v, want at most 2.5s", took)
	}
	if base := next.stored(sequence(1)); base != 1 {
		t.Errorf("offset = %d, want 1", base)
	}
}

// Followers whose last flush happened to span a tick do not make a leader tolerate a longer stall.
func TestFlushAcrossTickDoesNotDelayResignation(t *testing.T) {
	failover := func(reportedTicks uint64) time.Duration {
		c := newCluster(t, 351)
		c.Lose = func(p steptest.Packet) bool {
			if p.Message.GetType() == pb.MsgHeartbeatResp {
				p.Message.Commit = new(p.Message.GetCommit() | reportedTicks)
			}
			return false
		}
		old, _ := stallLeader(c)
		before := c.Clock.Now()
		c.leader(old.ID)
		return c.Clock.Now().Sub(before)
	}
	if none, one, two := failover(0), failover(1), failover(2); one != none || two <= none {
		t.Errorf("failover took %v, %v and %v with reports of 0, 1 and 2 ticks, want only the last to be longer", none, one, two)
	}
}

// loseBatches drops the appends with batches on the links that lost selects.
func loseBatches(c *cluster, lost func(p steptest.Packet) bool) {
	c.Lose = func(p steptest.Packet) bool {
		for _, e := range p.Message.GetEntries() {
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
	for seed := range testsize.Pick[uint64](2, 6) {
		c := newCluster(t, 360+seed)
		old := c.leader()
		old.stored(sequence(0))
		loseBatches(c, func(p steptest.Packet) bool { return p.From == old.ID })
		batches := c.Lose
		c.Lose = func(p steptest.Packet) bool {
			return batches(p) || seed%2 == 0 && p.Message.GetType() == pb.MsgTimeoutNow
		}
		old.submit(sequence(1), -1)
		before := c.Clock.Now()
		next := c.leader(old.ID)
		if took := c.Clock.Now().Sub(before); took > 7*time.Second {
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
	c := newCluster(t, 366)
	old := c.leader()
	old.stored(sequence(0))
	flapping, _ := c.others(old)
	loseBatches(c, func(p steptest.Packet) bool { return p.From == old.ID })
	batches, before := c.Lose, c.Clock.Now()
	c.Lose = func(p steptest.Packet) bool {
		cut := c.Clock.Now().Sub(before)%(4*time.Second) < 3*time.Second
		return batches(p) || cut && p.From == old.ID && p.To == flapping.ID
	}
	old.submit(sequence(1), -1)
	c.leader(old.ID)
	if took := c.Clock.Now().Sub(before); took > 7*time.Second {
		t.Errorf("failover took %v, want at most 7s", took)
	}
}

// A leader keeps leading if another one could not commit either.
func TestLeaderStaysIfOthersCouldNotCommit(t *testing.T) {
	for name, fault := range map[string]func(c *cluster, l, a, b *clusterNode){
		"both followers' disks hang":   func(_ *cluster, _, a, b *clusterNode) { a.Frozen, b.Frozen = true, true },
		"all disks hang":               func(_ *cluster, l, a, b *clusterNode) { l.Frozen, a.Frozen, b.Frozen = true, true, true },
		"its and a follower's hang":    func(_ *cluster, l, a, _ *clusterNode) { l.Frozen, a.Frozen = true, true },
		"a needed follower is stopped": func(_ *cluster, _, a, _ *clusterNode) { a.Kill(false) },
		"a needed follower gets no batches": func(c *cluster, _, a, _ *clusterNode) {
			loseBatches(c, func(p steptest.Packet) bool { return p.To == a.ID })
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 370, minInSync(3))
			l := c.leader()
			c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
			a, b := c.others(l)
			term := l.p.Status().Term
			fault(c, l, a, b)
			p := l.submit(sequence(0), -1)
			c.Advance(20 * time.Second)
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
		"disk": {func(_ *cluster, l *clusterNode) { l.Frozen = true }, 1500 * time.Millisecond},
		"link": {func(c *cluster, l *clusterNode) {
			loseBatches(c, func(p steptest.Packet) bool { return p.From == l.ID })
		}, 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 380)
			for round := range 8 {
				old := c.leader()
				kind.fault(c, old)
				old.submit(sequence(2*round), -1)
				before := c.Clock.Now()
				next := c.leader(old.ID)
				if took := c.Clock.Now().Sub(before); took > kind.limit {
					t.Fatalf("failover %d took %v, want at most %v", round+1, took, kind.limit)
				}
				old.Frozen, c.Lose = false, nil
				next.stored(sequence(2 * round))
				c.Advance(11 * time.Second)
				next.stored(sequence(2*round + 1))
				c.Advance(time.Second)
			}
		})
	}
}
