package partition

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// acks=1 must not be answered before the leader's disk has it, re-elected or not.
func TestAcks1WaitsForTheDiskAfterReelection(t *testing.T) {
	c := newCluster(t, 101, nil)
	old := c.leader()
	a, b := c.others(old)
	old.stored(sequence(0))
	c.pass(time.Second)
	old.frozen = true
	c.isolate(old, true)
	c.isolate(a, true) // nobody else can be elected
	p := old.submit(sequence(1), 1)
	soon := func() { old.p.sm.TestHooks().ResetStall() } // it is not taken for a disk that stands still, which may not lead
	c.until("old steps down", func() bool {
		soon()
		return !old.p.Status().Ready
	})
	onDisk := old.log.Segments().LastIndex()
	if p.ended() {
		t.Fatal("too early")
	}
	for _, o := range []*clusterNode{a, b} {
		c.cut[[2]int{o.n, old.n}], c.cut[[2]int{old.n, o.n}] = false, false
	}
	c.until("old leads again", func() bool {
		soon()
		return old.p.sm.TermStart() > 0
	})
	c.run()
	if p.ended() && p.ack.Err == nil && old.log.Segments().LastIndex() == onDisk {
		t.Errorf("acks=1 success (%+v), and the log on disk still ends at %d", p.ack, onDisk)
	}
	old.frozen = false
}

// With min.insync.replicas above the majority and a follower gone, acks=1 must go on.
func TestAcks1HoldsNothingWithoutAFollower(t *testing.T) {
	c := newCluster(t, 102, func(c *cluster) { c.minInSync = 3; c.lagMax = 2 * time.Second })
	l := c.leader()
	c.until("all in sync", func() bool { return len(l.p.Status().InSync) == 3 })
	_, gone := c.others(l)
	gone.kill(true)
	for i := range 2 * raftgroup.MaxHeldBytes / 100_000 {
		p := l.submit(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 100_000)), 1)
		c.run()
		if !p.ended() || p.ack.Err != nil {
			t.Fatalf("%d: %v %+v", i, p.ended(), p.ack)
		}
	}
	if l.p.loop.TestHooks().HeldBytes() > 0 {
		t.Errorf("all answered, all applied (high %d), in sync %v, and %d bytes are held: every Submit blocks until the follower is back",
			l.p.Status().HighWatermark, l.p.Status().InSync, l.p.loop.TestHooks().HeldBytes())
	}
}

// A follower whose process is gone is not in sync.
func TestLostFollowerIsNotInSync(t *testing.T) {
	c := newCluster(t, 104, nil)
	l := c.leader()
	l.stored(sequence(0))
	c.until("all in sync", func() bool { return len(l.p.Status().InSync) == 3 })
	c.pass(300 * time.Millisecond)
	_, gone := c.others(l)
	gone.kill(true)
	c.run()
	if in := l.p.Status().InSync; slices.Contains(in, replicaOf(gone.n)) {
		t.Errorf("in sync right after Lost: %x", in)
	}
	c.pass(5 * time.Second)
	if in := l.p.Status().InSync; slices.Contains(in, replicaOf(gone.n)) {
		t.Errorf("in sync 5 s after Lost: %x", in)
	}
}

// Segments are kept for a follower for 10 minutes at most.
func TestSegmentsAreKeptTenMinutes(t *testing.T) {
	setSegmentBytes(t, 4<<10)
	c := newCluster(t, 105, nil)
	l := c.leader()
	l.stored(sequence(0))
	_, full := c.others(l)
	full.frozen = true // parked on a full disk; it answers heartbeats
	for i := 1; i < 40; i++ {
		l.stored(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 1000)))
	}
	l.p.loop.Post(func(time.Time) { l.p.sm.proposeLogStart(l.p.sm.highWatermark) })
	c.pass(time.Second)
	for range 30 {
		c.clock.Advance(time.Minute)
		c.pass(2 * time.Second)
		housekeep(l.p, raftgroup.TaskRetention)
		c.pass(time.Second)
	}
	a, _ := c.others(l)
	t.Logf("after 30 minutes: leader %d segments from %d, the other %d segments from %d",
		len(l.log.Segments().Segments()), l.log.Segments().FirstIndex(), len(a.log.Segments().Segments()), a.log.Segments().FirstIndex())
	if l.log.Segments().FirstIndex() < 10 {
		t.Error("the leader keeps all for a follower that stores nothing")
	}
}

// A follower that catches up over a slow way is sent what it needs once, and again when it may be lost; who asks for the end of
// the log meanwhile changes nothing.
func TestAppendsAreNotRepeated(t *testing.T) {
	const size = 100_000 // of a batch: a tenth of a second on the way
	c := newCluster(t, 104, nil)
	l := c.leader()
	l.stored(sequence(0))
	_, back := c.others(l)
	back.kill(true)
	for i := range 3 {
		l.stored(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, size)))
	}
	back.start()
	appends := 0
	c.lose = func(p packet) bool {
		if p.to != back.n || p.m.GetType() != pb.MsgApp || len(p.m.GetEntries()) == 0 {
			return false
		}
		appends++
		return true
	}
	reads := func(d time.Duration) {
		for ; d > 0; d -= 10 * time.Millisecond {
			l.p.loop.Post(func(time.Time) { l.p.sm.ReadIndex(func(error) {}) })
			c.pass(10 * time.Millisecond)
		}
	}
	reads(2 * time.Second)
	if once := 3 * size * time.Second / raftgroup.TestMinLinkRate; appends < 2 || appends > 1+int(2*time.Second/once) {
		t.Errorf("%d appends in two seconds, each of which may be on its way for %v", appends, once)
	}
	reads(raftgroup.TestResendDelay)
	appends = 0
	l.p.ReportUnreachable(uint32(back.n))
	reads(20 * time.Millisecond)
	if appends != 1 {
		t.Errorf("%d appends after it is known that they are lost, want one", appends)
	}
	c.lose = nil
	c.until("the follower is level", func() bool {
		return back.log.Segments().LastIndex() == l.log.Segments().LastIndex()
	})
}

// A follower that says what it lacks is sent that at once: it cannot be on its way any more.
func TestWhatAFollowerLacksIsSentAtOnce(t *testing.T) {
	c := newCluster(t, 106, nil)
	l := c.leader()
	l.stored(sequence(0))
	c.pass(time.Second)
	a, away := c.others(l)
	c.isolate(away, true)
	lost := 0
	c.lose = func(p packet) bool { // as where too much waits for the replica
		lose := p.to == a.n && p.m.GetType() == pb.MsgApp && len(p.m.GetEntries()) > 0 && lost == 0
		if lose {
			lost++
		}
		return lose
	}
	began := c.clock.Now()
	l.stored(batchOf(7, 0, 1, 1, make([]byte, 1_000_000)))
	if took := c.clock.Now().Sub(began); lost != 1 || took > 500*time.Millisecond {
		t.Errorf("%d appends lost, answered after %v", lost, took)
	}
}

// What a follower was sent before its process was there is sent again as soon as it says something.
func TestARestartedFollowerCatchesUpAtOnce(t *testing.T) {
	c := newCluster(t, 107, nil)
	l := c.leader()
	l.stored(sequence(0))
	c.pass(time.Second)
	_, back := c.others(l)
	back.kill(true)
	l.p.ReportUnreachable(uint32(back.n))
	l.stored(batchOf(7, 0, 1, 1, make([]byte, 1_000_000))) // its node is there again, and has not opened the replica yet
	back.start()
	began := c.clock.Now()
	c.until("it is level", func() bool { return back.log.Segments().LastIndex() == l.log.Segments().LastIndex() })
	if took := c.clock.Now().Sub(began); took > 500*time.Millisecond {
		t.Errorf("level after %v", took)
	}
}
