package partition

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// hung freezes the disk of a leader that others follow, with a batch on its way.
func hung(c *cluster) (old *clusterNode, p *pending) {
	c.t.Helper()
	old = c.leader()
	old.stored(sequence(0))
	c.pass(time.Second)
	old.frozen = true
	return old, old.submit(sequence(1), -1)
}

// The disk of a leader stands still: it hands over within one and a half seconds. Who waits for it hears that nobody knows,
// and finds out from the new one. When the disk goes on the old leader is a follower like any other.
func TestHungLeaderHandsOver(t *testing.T) {
	c := newCluster(t, 301, nil)
	old, p := hung(c)
	before := c.clock.Now()
	next := c.leader(old.n)
	if took := c.clock.Now().Sub(before); took > 1500*time.Millisecond {
		t.Errorf("a new leader after %v", took)
	}
	c.pass(300 * time.Millisecond)
	if !p.ended() || !errors.Is(p.ack.Err, raftgroup.ErrLeadershipLost) {
		t.Fatalf("the one who waits: %v %+v", p.ended(), p.ack)
	}
	if a := next.produce(sequence(1)); a.Err != nil || a.Base != 1 || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("its retry: %+v", a)
	}
	term := next.p.Status().Term
	c.pass(10 * time.Second)
	old.frozen = false
	c.pass(5 * time.Second)
	if st := old.p.Status(); st.Ready || st.Leader != replicaOf(next.n) || st.Term != term || st.HighWatermark != 2 {
		t.Fatalf("the old leader with its disk back: %+v", st)
	}
}

// It cannot hand over: it says nothing more, and the others elect. It gives up leading, and does not campaign.
func TestHungLeaderFallsSilent(t *testing.T) {
	c := newCluster(t, 302, nil)
	old, p := hung(c)
	c.lose = func(p packet) bool {
		if p.from == old.n && p.m.GetType() == pb.MsgPreVote {
			t.Errorf("the replica with the hung disk campaigns")
		}
		return p.m.GetType() == pb.MsgTimeoutNow
	}
	before := c.clock.Now()
	c.leader(old.n)
	if took := c.clock.Now().Sub(before); took > 5*time.Second {
		t.Errorf("a new leader after %v", took)
	}
	c.until("the old leader hears of it", func() bool { return !old.p.Status().Ready && p.ended() })
	c.pass(5 * time.Second)
}

// The others cannot elect without it: it leads on, and nothing is lost.
func TestHungLeaderLeadsOnAlone(t *testing.T) {
	c := newCluster(t, 303, nil)
	a, b := c.others(c.leader())
	b.kill(true)
	c.pass(3 * time.Second)
	old, p := hung(c)
	term := old.p.Status().Term
	c.pass(8 * time.Second)
	if st := old.p.Status(); !st.Ready || st.Term != term || p.ended() || a.p.Status().Ready {
		t.Fatalf("the leader after 8 s: %+v", st)
	}
	old.frozen = false
	c.until("the answer", p.ended)
	if p.ack.Err != nil || p.ack.Base != 1 {
		t.Fatalf("%+v", p.ack)
	}
}

// A process that was stopped for some seconds does not blame its disk.
func TestPausedLeaderLeadsOn(t *testing.T) {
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
	if c.until("the answer", p.ended); p.ack.Err != nil {
		t.Fatalf("%+v", p.ack)
	}
}

// A replica whose disk stands still does not campaign, and is not handed leadership.
func TestHungFollowerDoesNotLead(t *testing.T) {
	c := newCluster(t, 305, nil)
	l := c.leader()
	a, b := c.others(l)
	b.frozen = true
	l.stored(sequence(0))
	c.pass(2 * time.Second)
	l.p.TransferLeadership(replicaOf(b.n))
	c.pass(time.Second)
	if !l.p.Status().Ready {
		t.Fatal("leadership went to a replica with a hung disk")
	}
	asked := false
	c.lose = func(p packet) bool {
		asked = asked || p.from == b.n && p.m.GetType() == pb.MsgPreVote
		return false
	}
	l.kill(true)
	c.pass(10 * time.Second)
	if asked || a.p.Status().Ready {
		t.Fatalf("asked for votes: %v, leads with the vote of a hung disk: %v", asked, a.p.Status().Ready)
	}
	b.frozen = false
	c.leader()
}

// A leader whose disk is full hands over to one whose disk is not, and gets nothing back while it is full.
func TestFullLeaderHandsOver(t *testing.T) {
	c := newCluster(t, 306, nil)
	old := c.leader()
	a, b := c.others(old)
	old.stored(sequence(0))
	c.pass(time.Second)
	old.full.Store(true)
	a.full.Store(true)
	c.until("the one with room leads", func() bool { return b.p.Status().Ready })
	if base := b.stored(sequence(1)); base != 1 {
		t.Fatalf("stored at %d", base)
	}
	b.p.TransferLeadership(replicaOf(old.n))
	c.pass(5 * time.Second)
	if !b.p.Status().Ready {
		t.Fatal("leadership went to a full disk")
	}
	old.full.Store(false)
	b.p.TransferLeadership(replicaOf(old.n))
	c.pass(time.Second)
	if !old.p.Status().Ready {
		t.Fatal("a disk that has room again is not taken for one")
	}
}

// All disks are full: the leader leads on, and tries less and less often.
func TestAllFull(t *testing.T) {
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
	c.pass(2 * time.Minute)
	if st := l.p.Status(); !st.Ready || st.Term != term || offers < 3 || offers > 8 {
		t.Fatalf("%d offers, %+v", offers, st)
	}
	l.kill(true) // those that are left elect all the same
	before := c.clock.Now()
	c.leader()
	if took := c.clock.Now().Sub(before); took > 8*time.Second {
		t.Errorf("a new leader after %v", took)
	}
}

// All disks were full for long, and the leader's stands still when the others have room again: it hands over as soon as any other.
func TestHungAfterAllWereFull(t *testing.T) {
	c := newCluster(t, 308, nil)
	l := c.leader()
	l.stored(sequence(0))
	for _, n := range c.nodes {
		n.full.Store(true)
	}
	c.pass(40 * time.Second)
	a, b := c.others(l)
	a.full.Store(false)
	b.full.Store(false)
	l.frozen = true
	l.p.loop.Post(func(time.Time) { l.p.sm.proposeLogStart(l.p.sm.highWatermark) })
	before := c.clock.Now()
	c.leader(l.n)
	if took := c.clock.Now().Sub(before); took > 3*time.Second {
		t.Errorf("another leader after %v", took)
	}
}

// The leader is gone: the replica with room campaigns, also when the full one would come first.
func TestFullReplicaLetsOthersCampaign(t *testing.T) {
	for seed := range uint64(10) {
		c := newCluster(t, 320+seed, nil)
		l := c.leader()
		a, b := c.others(l)
		l.stored(sequence(0))
		c.pass(time.Second)
		a.full.Store(true)
		l.kill(seed%2 == 0)
		before := c.clock.Now()
		if next := c.leader(); next != b {
			t.Fatalf("seed %d: the full one leads", seed)
		}
		if took := c.clock.Now().Sub(before); took > 3*time.Second {
			t.Errorf("seed %d: a new leader after %v", seed, took)
		}
	}
}

// Nothing reaches the leader, but what it sends arrives, so nobody misses it. When it gives up, another one leads at once.
func TestDeafLeaderIsReplaced(t *testing.T) {
	c := newCluster(t, 341, nil)
	old := c.leader()
	old.stored(sequence(0))
	c.pass(time.Second)
	for _, o := range c.nodes {
		c.cut[[2]int{o.n, old.n}] = true
	}
	before := c.clock.Now()
	c.until("the old one gives up", func() bool { return !old.p.Status().Ready })
	gone := c.clock.Now()
	c.leader()
	if waited, took := gone.Sub(before), c.clock.Now().Sub(gone); waited > 2100*time.Millisecond || took > 100*time.Millisecond {
		t.Errorf("the old one leads for %v, a new one %v later", waited, took)
	}
}

// A leader that goes offline leads no more at once, and another one leads at once.
func TestOfflineLeaderIsReplaced(t *testing.T) {
	c := newCluster(t, 340, nil)
	old := c.leader()
	old.stored(sequence(0))
	c.pass(time.Second)
	old.p.loop.TestHooks().FailWrite(errors.New("planted"))
	before := c.clock.Now()
	c.run()
	if st := old.p.Status(); st.Ready || st.Offline == nil || old.p.Leadership().Leader != 0 {
		t.Fatalf("%+v", st)
	}
	next := c.leader(old.n)
	if took := c.clock.Now().Sub(before); took > 100*time.Millisecond {
		t.Errorf("a new leader after %v", took)
	}
	if base := next.stored(sequence(1)); base != 1 {
		t.Fatalf("stored at %d", base)
	}
	old.kill(false)
}
