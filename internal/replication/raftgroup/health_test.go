package raftgroup_test

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// stallLeader stalls the disk of an established leader with a batch in flight.
func stallLeader(c *cluster) (old *clusterNode, p *pending) {
	c.T.Helper()
	old = c.leader()
	old.stored(sequence(0))
	c.Advance(time.Second)
	old.Frozen = true
	return old, old.submit(sequence(1), -1)
}

// A leader with a stalled disk transfers leadership within 1.5 s. Its waiters get an unknown
// outcome, which the new leader resolves. When the disk recovers, the old leader is a normal
// follower.
func TestStalledLeaderTransfersLeadership(t *testing.T) {
	c := newCluster(t, 301)
	old, p := stallLeader(c)
	before := c.Clock.Now()
	next := c.leader(old.ID)
	if took := c.Clock.Now().Sub(before); took > 1500*time.Millisecond {
		t.Errorf("failover took too long: %v", took)
	}
	c.Advance(300 * time.Millisecond)
	if !p.ended() || !errors.Is(p.ack.Err, raftgroup.ErrLeadershipLost) {
		t.Fatalf("waiting batch: done = %v, response = %+v, want ErrLeadershipLost", p.ended(), p.ack)
	}
	if a := next.produce(sequence(1)); a.Err != nil || a.Base != 1 || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry = %+v, want a duplicate at offset 1", a)
	}
	term := next.p.Status().Term
	c.Advance(10 * time.Second)
	old.Frozen = false
	c.Advance(5 * time.Second)
	if st := old.p.Status(); st.Ready || st.Leader != next.ReplicaID() || st.Term != term || st.HighWatermark != 2 {
		t.Fatalf("old leader after its disk recovered: status = %+v, want a caught-up follower", st)
	}
}

// If the transfer fails, the leader goes silent and the others elect a new one. It steps down and
// does not campaign.
func TestStalledLeaderGoesSilentIfTransferFails(t *testing.T) {
	c := newCluster(t, 302)
	old, p := stallLeader(c)
	c.Lose = func(p steptest.Packet) bool {
		if p.From == old.ID && p.Message.GetType() == pb.MsgPreVote {
			t.Errorf("replica with a stalled disk campaigned")
		}
		return p.Message.GetType() == pb.MsgTimeoutNow
	}
	before := c.Clock.Now()
	c.leader(old.ID)
	if took := c.Clock.Now().Sub(before); took > 5*time.Second {
		t.Errorf("failover took too long: %v", took)
	}
	c.Until("the old leader to step down", func() bool { return !old.p.Status().Ready && p.ended() })
	c.Advance(5 * time.Second)
}

// If the others are no majority, the leader keeps leading and nothing is lost.
func TestStalledLeaderStaysWithoutOtherMajority(t *testing.T) {
	c := newCluster(t, 303)
	a, b := c.others(c.leader())
	b.Kill(true)
	c.Advance(3 * time.Second)
	old, p := stallLeader(c)
	term := old.p.Status().Term
	c.Advance(8 * time.Second)
	if st := old.p.Status(); !st.Ready || st.Term != term || p.ended() || a.p.Status().Ready {
		t.Fatalf("after 8 s: status = %+v, want the same leader with the batch still waiting", st)
	}
	old.Frozen = false
	c.Until("the response", p.ended)
	if p.ack.Err != nil || p.ack.Base != 1 {
		t.Fatalf("%+v", p.ack)
	}
}

// A process that was paused for some seconds does not consider its disk stalled.
func TestPausedLeaderKeepsLeadership(t *testing.T) {
	c := newCluster(t, 304)
	l := c.leader()
	l.stored(sequence(0))
	p := l.submit(sequence(1), -1)
	for l.Step() {
	}
	c.Clock.Advance(5 * time.Second)
	l.p.Tick()
	l.Step()
	if st := l.p.Status(); !st.Ready {
		t.Fatalf("%+v", st)
	}
	if c.Until("the response", p.ended); p.ack.Err != nil {
		t.Fatalf("%+v", p.ack)
	}
}

// A replica with a stalled disk neither campaigns nor accepts leadership.
func TestStalledFollowerDoesNotLead(t *testing.T) {
	c := newCluster(t, 305)
	l := c.leader()
	a, b := c.others(l)
	b.Frozen = true
	l.stored(sequence(0))
	c.Advance(2 * time.Second)
	l.p.TransferLeadership(b.ReplicaID())
	c.Advance(time.Second)
	if !l.p.Status().Ready {
		t.Fatal("leadership moved to a replica with a stalled disk")
	}
	asked := false
	c.Lose = func(p steptest.Packet) bool {
		asked = asked || p.From == b.ID && p.Message.GetType() == pb.MsgPreVote
		return false
	}
	l.Kill(true)
	c.Advance(10 * time.Second)
	if asked || a.p.Status().Ready {
		t.Fatalf("stalled replica campaigned: %v, its vote elected a leader: %v; want neither", asked, a.p.Status().Ready)
	}
	b.Frozen = false
	c.leader()
}

// A leader with a full disk transfers to a replica with space, and declines leadership until it has
// space again.
func TestLeaderWithFullDiskTransfersLeadership(t *testing.T) {
	c := newCluster(t, 306)
	old := c.leader()
	a, b := c.others(old)
	old.stored(sequence(0))
	c.Advance(time.Second)
	old.full = true
	a.full = true
	c.Until("the replica with space to lead", func() bool { return b.p.Status().Ready })
	if base := b.stored(sequence(1)); base != 1 {
		t.Fatalf("offset = %d, want 1", base)
	}
	b.p.TransferLeadership(old.ReplicaID())
	c.Advance(5 * time.Second)
	if !b.p.Status().Ready {
		t.Fatal("leadership moved to a replica with a full disk")
	}
	old.full = false
	b.p.TransferLeadership(old.ReplicaID())
	c.Advance(time.Second)
	if !old.p.Status().Ready {
		t.Fatal("replica declined leadership after space was freed")
	}
}

// If all disks are full, the leader stays and its transfer attempts back off.
func TestTransfersBackOffWhenAllDisksAreFull(t *testing.T) {
	c := newCluster(t, 307)
	l := c.leader()
	l.stored(sequence(0))
	for _, n := range c.nodes {
		n.full = true
	}
	offers := 0
	c.Lose = func(p steptest.Packet) bool {
		if p.Message.GetType() == pb.MsgTimeoutNow {
			offers++
		}
		return false
	}
	term := l.p.Status().Term
	c.Advance(2 * time.Minute)
	if st := l.p.Status(); !st.Ready || st.Term != term || offers < 3 || offers > 8 {
		t.Fatalf("%d transfer attempts, status %+v; want 3 to 8 and the same leader", offers, st)
	}
	l.Kill(true) // the remaining replicas still elect a leader
	before := c.Clock.Now()
	c.leader()
	if took := c.Clock.Now().Sub(before); took > 8*time.Second {
		t.Errorf("failover took too long: %v", took)
	}
}

// After all disks were full for a long time, the others get space and the leader's disk stalls. It
// transfers leadership without waiting for the backoff.
func TestStalledLeaderIgnoresTransferBackoff(t *testing.T) {
	c := newCluster(t, 308)
	l := c.leader()
	l.stored(sequence(0))
	for _, n := range c.nodes {
		n.full = true
	}
	c.Advance(40 * time.Second)
	a, b := c.others(l)
	a.full = false
	b.full = false
	l.Frozen = true
	l.requestDeletion(-1)
	before := c.Clock.Now()
	c.leader(l.ID)
	if took := c.Clock.Now().Sub(before); took > 3*time.Second {
		t.Errorf("failover took %v, want at most 3s", took)
	}
}

// After the leader fails, the replica with space wins, even if the one with a full disk is first in
// the campaign order.
func TestFullReplicaLetsOthersCampaign(t *testing.T) {
	for seed := range testsize.Pick[uint64](2, 10) {
		c := newCluster(t, 320+seed)
		l := c.leader()
		a, b := c.others(l)
		l.stored(sequence(0))
		c.Advance(time.Second)
		a.full = true
		l.Kill(seed%2 == 0)
		before := c.Clock.Now()
		if next := c.leader(); next != b {
			t.Fatalf("seed %d: the replica with a full disk leads", seed)
		}
		if took := c.Clock.Now().Sub(before); took > 3*time.Second {
			t.Errorf("seed %d: failover took %v, want at most 3s", seed, took)
		}
	}
}

// The leader receives nothing, but its heartbeats arrive, so no follower times out. When it steps
// down, another replica takes over immediately.
func TestLeaderThatReceivesNothingIsReplaced(t *testing.T) {
	c := newCluster(t, 341)
	old := c.leader()
	old.stored(sequence(0))
	c.Advance(time.Second)
	for _, o := range c.nodes {
		c.Cut[[2]int{o.ID, old.ID}] = true
	}
	before := c.Clock.Now()
	c.Until("the old leader to step down", func() bool { return !old.p.Status().Ready })
	gone := c.Clock.Now()
	c.leader()
	if waited, took := gone.Sub(before), c.Clock.Now().Sub(gone); waited > 2100*time.Millisecond || took > 100*time.Millisecond {
		t.Errorf("step-down after %v and new leader %v later, want at most 2.1s and 100ms", waited, took)
	}
}

// A leader that goes offline is replaced immediately.
func TestOfflineLeaderIsReplaced(t *testing.T) {
	c := newCluster(t, 340)
	old := c.leader()
	old.stored(sequence(0))
	c.Advance(time.Second)
	old.loop.FailWrite(errors.New("planted"))
	before := c.Clock.Now()
	c.Run()
	if st := old.p.Status(); st.Ready || st.Offline == nil || old.p.Leadership().Leader != 0 {
		t.Fatalf("%+v", st)
	}
	next := c.leader(old.ID)
	if took := c.Clock.Now().Sub(before); took > 100*time.Millisecond {
		t.Errorf("failover took too long: %v", took)
	}
	if base := next.stored(sequence(1)); base != 1 {
		t.Fatalf("offset = %d, want 1", base)
	}
	old.Kill(false)
}

// If Raft fails to read its log, the partition goes offline and the process lives.
func TestFailedRaftReadTakesPartitionOffline(t *testing.T) {
	m := newMover(t, 1)
	l := m.leader()
	l.stored(sequence(0))

	broken := errors.New("input/output error")
	l.loop.Post(func(time.Time) { l.core.FailStorage(broken) })
	m.Run()

	if a := l.produce(sequence(1)); !errors.Is(a.Err, raftgroup.ErrOffline) || !errors.Is(a.Err, broken) {
		t.Fatalf("unexpected response %+v", a)
	}
	if len(l.corruptions) != 1 || !errors.Is(l.corruptions[0], broken) {
		t.Fatalf("unexpected corruption reports %v", l.corruptions)
	}
	m.Close()
}
