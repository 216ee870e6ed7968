package partition

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// stallLeader stalls the disk of an established leader with a batch in flight.
func stallLeader(c *cluster) (old *clusterNode, p *pending) {
	c.t.Helper()
	old = c.leader()
	old.stored(sequence(0))
	c.advance(time.Second)
	old.frozen = true
	return old, old.submit(sequence(1), -1)
}

// A leader with a stalled disk transfers leadership within 1.5 s. Its waiters get an unknown
// outcome, which the new leader resolves. When the disk recovers, the old leader is a normal
// follower.
func TestStalledLeaderTransfersLeadership(t *testing.T) {
	c := newCluster(t, 301, nil)
	old, p := stallLeader(c)
	before := c.clock.Now()
	next := c.leader(old.n)
	if took := c.clock.Now().Sub(before); took > 1500*time.Millisecond {
		t.Errorf("failover took too long: %v", took)
	}
	c.advance(300 * time.Millisecond)
	if !p.ended() || !errors.Is(p.ack.Err, raftgroup.ErrLeadershipLost) {
		t.Fatalf("waiting batch: done = %v, response = %+v, want ErrLeadershipLost", p.ended(), p.ack)
	}
	if a := next.produce(sequence(1)); a.Err != nil || a.Base != 1 || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry = %+v, want a duplicate at offset 1", a)
	}
	term := next.p.Status().Term
	c.advance(10 * time.Second)
	old.frozen = false
	c.advance(5 * time.Second)
	if st := old.p.Status(); st.Ready || st.Leader != replicaOf(next.n) || st.Term != term || st.HighWatermark != 2 {
		t.Fatalf("old leader after its disk recovered: status = %+v, want a caught-up follower", st)
	}
}

// If the transfer fails, the leader goes silent and the others elect a new one. It steps down and
// does not campaign.
func TestStalledLeaderGoesSilentIfTransferFails(t *testing.T) {
	c := newCluster(t, 302, nil)
	old, p := stallLeader(c)
	c.lose = func(p packet) bool {
		if p.from == old.n && p.m.GetType() == pb.MsgPreVote {
			t.Errorf("replica with a stalled disk campaigned")
		}
		return p.m.GetType() == pb.MsgTimeoutNow
	}
	before := c.clock.Now()
	c.leader(old.n)
	if took := c.clock.Now().Sub(before); took > 5*time.Second {
		t.Errorf("failover took too long: %v", took)
	}
	c.until("the old leader to step down", func() bool { return !old.p.Status().Ready && p.ended() })
	c.advance(5 * time.Second)
}

// If the others are no majority, the leader keeps leading and nothing is lost.
func TestStalledLeaderStaysWithoutOtherMajority(t *testing.T) {
	c := newCluster(t, 303, nil)
	a, b := c.others(c.leader())
	b.kill(true)
	c.advance(3 * time.Second)
	old, p := stallLeader(c)
	term := old.p.Status().Term
	c.advance(8 * time.Second)
	if st := old.p.Status(); !st.Ready || st.Term != term || p.ended() || a.p.Status().Ready {
		t.Fatalf("after 8 s: status = %+v, want the same leader with the batch still waiting", st)
	}
	old.frozen = false
	c.until("the response", p.ended)
	if p.ack.Err != nil || p.ack.Base != 1 {
		t.Fatalf("%+v", p.ack)
	}
}

// A process that was paused for some seconds does not consider its disk stalled.
func TestPausedLeaderKeepsLeadership(t *testing.T) {
	c := newCluster(t, 304, nil)
	l := c.leader()
	l.stored(sequence(0))
	p := l.submit(sequence(1), -1)
	for l.step() {
	}
	c.clock.Advance(5 * time.Second)
	l.p.Tick()
	l.step()
	if st := l.p.Status(); !st.Ready {
		t.Fatalf("%+v", st)
	}
	if c.until("the response", p.ended); p.ack.Err != nil {
		t.Fatalf("%+v", p.ack)
	}
}

// A replica with a stalled disk neither campaigns nor accepts leadership.
func TestStalledFollowerDoesNotLead(t *testing.T) {
	c := newCluster(t, 305, nil)
	l := c.leader()
	a, b := c.others(l)
	b.frozen = true
	l.stored(sequence(0))
	c.advance(2 * time.Second)
	l.p.TransferLeadership(replicaOf(b.n))
	c.advance(time.Second)
	if !l.p.Status().Ready {
		t.Fatal("leadership moved to a replica with a stalled disk")
	}
	asked := false
	c.lose = func(p packet) bool {
		asked = asked || p.from == b.n && p.m.GetType() == pb.MsgPreVote
		return false
	}
	l.kill(true)
	c.advance(10 * time.Second)
	if asked || a.p.Status().Ready {
		t.Fatalf("stalled replica campaigned: %v, its vote elected a leader: %v; want neither", asked, a.p.Status().Ready)
	}
	b.frozen = false
	c.leader()
}

// A leader with a full disk transfers to a replica with space, and declines leadership until it has
// space again.
func TestLeaderWithFullDiskTransfersLeadership(t *testing.T) {
	c := newCluster(t, 306, nil)
	old := c.leader()
	a, b := c.others(old)
	old.stored(sequence(0))
	c.advance(time.Second)
	old.full.Store(true)
	a.full.Store(true)
	c.until("the replica with space to lead", func() bool { return b.p.Status().Ready })
	if base := b.stored(sequence(1)); base != 1 {
		t.Fatalf("offset = %d, want 1", base)
	}
	b.p.TransferLeadership(replicaOf(old.n))
	c.advance(5 * time.Second)
	if !b.p.Status().Ready {
		t.Fatal("leadership moved to a replica with a full disk")
	}
	old.full.Store(false)
	b.p.TransferLeadership(replicaOf(old.n))
	c.advance(time.Second)
	if !old.p.Status().Ready {
		t.Fatal("replica declined leadership after space was freed")
	}
}

// If all disks are full, the leader stays and its transfer attempts back off.
func TestTransfersBackOffWhenAllDisksAreFull(t *testing.T) {
	c := newCluster(t, 307, nil)
	l := c.leader()
	l.stored(sequence(0))
	for _, n := range c.nodes {
		n.full.Store(true)
	}
	offers := 0
	c.lose = func(p packet) bool {
		if p.m.GetType() == pb.MsgTimeoutNow {
			offers++
		}
		return false
	}
	term := l.p.Status().Term
	c.advance(2 * time.Minute)
	if st := l.p.Status(); !st.Ready || st.Term != term || offers < 3 || offers > 8 {
		t.Fatalf("%d transfer attempts, status %+v; want 3 to 8 and the same leader", offers, st)
	}
	l.kill(true) // the remaining replicas still elect a leader
	before := c.clock.Now()
	c.leader()
	if took := c.clock.Now().Sub(before); took > 8*time.Second {
		t.Errorf("failover took too long: %v", took)
	}
}

// After all disks were full for a long time, the others get space and the leader's disk stalls. It
// transfers leadership without waiting for the backoff.
func TestStalledLeaderIgnoresTransferBackoff(t *testing.T) {
	c := newCluster(t, 308, nil)
	l := c.leader()
	l.stored(sequence(0))
	for _, n := range c.nodes {
		n.full.Store(true)
	}
	c.advance(40 * time.Second)
	a, b := c.others(l)
	a.full.Store(false)
	b.full.Store(false)
	l.frozen = true
	l.p.loop.Post(func(time.Time) { l.p.sm.proposeLogStart(l.p.sm.highWatermark, reasonDeleteRecords) })
	before := c.clock.Now()
	c.leader(l.n)
	if took := c.clock.Now().Sub(before); took > 3*time.Second {
		t.Errorf("failover took %v, want at most 3s", took)
	}
}

// After the leader fails, the replica with space wins, even if the one with a full disk is first in
// the campaign order.
func TestFullReplicaLetsOthersCampaign(t *testing.T) {
	for seed := range uint64(10) {
		c := newCluster(t, 320+seed, nil)
		l := c.leader()
		a, b := c.others(l)
		l.stored(sequence(0))
		c.advance(time.Second)
		a.full.Store(true)
		l.kill(seed%2 == 0)
		before := c.clock.Now()
		if next := c.leader(); next != b {
			t.Fatalf("seed %d: the replica with a full disk leads", seed)
		}
		if took := c.clock.Now().Sub(before); took > 3*time.Second {
			t.Errorf("seed %d: failover took %v, want at most 3s", seed, took)
		}
	}
}

// The leader receives nothing, but its heartbeats arrive, so no follower times out. When it steps
// down, another replica takes over immediately.
func TestLeaderThatReceivesNothingIsReplaced(t *testing.T) {
	c := newCluster(t, 341, nil)
	old := c.leader()
	old.stored(sequence(0))
	c.advance(time.Second)
	for _, o := range c.nodes {
		c.cut[[2]int{o.n, old.n}] = true
	}
	before := c.clock.Now()
	c.until("the old leader to step down", func() bool { return !old.p.Status().Ready })
	gone := c.clock.Now()
	c.leader()
	if waited, took := gone.Sub(before), c.clock.Now().Sub(gone); waited > 2100*time.Millisecond || took > 100*time.Millisecond {
		t.Errorf("step-down after %v and new leader %v later, want at most 2.1s and 100ms", waited, took)
	}
}

// A leader that goes offline is replaced immediately.
func TestOfflineLeaderIsReplaced(t *testing.T) {
	c := newCluster(t, 340, nil)
	old := c.leader()
	old.stored(sequence(0))
	c.advance(time.Second)
	old.p.loop.TestHooks().FailWrite(errors.New("planted"))
	before := c.clock.Now()
	c.run()
	if st := old.p.Status(); st.Ready || st.Offline == nil || old.p.Leadership().Leader != 0 {
		t.Fatalf("%+v", st)
	}
	next := c.leader(old.n)
	if took := c.clock.Now().Sub(before); took > 100*time.Millisecond {
		t.Errorf("failover took too long: %v", took)
	}
	if base := next.stored(sequence(1)); base != 1 {
		t.Fatalf("offset = %d, want 1", base)
	}
	old.kill(false)
}
