package partition

import (
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// acks=1 waits for the leader's fsync, even across a re-election.
func TestAcks1WaitsForTheDiskAfterReelection(t *testing.T) {
	c := newCluster(t, 101, nil)
	old := c.leader()
	a, b := c.others(old)
	old.stored(sequence(0))
	c.advance(time.Second)
	old.frozen = true
	c.isolate(old, true)
	c.isolate(a, true) // no other node can be elected
	p := old.submit(sequence(1), 1)
	// a replica with a stalled disk may not lead
	old.p.sm.raft.TestHooks().IgnoreDisk()
	c.until("the old leader to step down", func() bool { return !old.p.Status().Ready })
	onDisk := old.log.Segments().LastIndex()
	if p.ended() {
		t.Fatal("acknowledged while the disk is stalled")
	}
	for _, o := range []*clusterNode{a, b} {
		c.cut[[2]int{o.n, old.n}], c.cut[[2]int{old.n, o.n}] = false, false
	}
	c.until("the old leader to lead again", func() bool { return old.p.sm.raft.TermStart() > 0 })
	c.run()
	if p.ended() && p.ack.Err == nil && old.log.Segments().LastIndex() == onDisk {
		t.Errorf("acks=1 succeeded (%+v), but the log on disk still ends at %d", p.ack, onDisk)
	}
	old.frozen = false
}

func TestDownFollowerLeavesISR(t *testing.T) {
	c := newCluster(t, 104, nil)
	l := c.leader()
	l.stored(sequence(0))
	c.until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	c.advance(300 * time.Millisecond)
	_, dead := c.others(l)
	dead.kill(true)
	c.run()
	if in := l.p.Status().InSync; slices.Contains(in, replicaOf(dead.n)) {
		t.Errorf("ISR right after ReportNodeDown = %x, want it without the follower", in)
	}
	c.advance(5 * time.Second)
	if in := l.p.Status().InSync; slices.Contains(in, replicaOf(dead.n)) {
		t.Errorf("ISR 5 s after ReportNodeDown = %x, want it without the follower", in)
	}
}

func TestSegmentsAreKeptTenMinutesForStuckFollower(t *testing.T) {
	setSegmentBytes(t, 4<<10)
	c := newCluster(t, 105, nil)
	l := c.leader()
	l.stored(sequence(0))
	_, full := c.others(l)
	full.frozen = true // as on a full disk; it still responds to heartbeats
	for i := 1; i < 40; i++ {
		l.stored(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 1000)))
	}
	l.p.loop.Post(func(time.Time) { l.p.sm.proposeLogStart(l.p.sm.highWatermark, reasonDeleteRecords) })
	c.advance(time.Second)
	for range 30 {
		c.clock.Advance(time.Minute)
		c.advance(2 * time.Second)
		maintain(l.p, raftgroup.TaskRetention)
		c.advance(time.Second)
	}
	a, _ := c.others(l)
	t.Logf("after 30 minutes: leader has %d segments from %d, the healthy follower %d from %d",
		len(l.log.Segments().Segments()), l.log.Segments().FirstIndex(), len(a.log.Segments().Segments()), a.log.Segments().FirstIndex())
	if l.log.Segments().FirstIndex() < 10 {
		t.Error("leader still keeps segments for a follower that makes no progress")
	}
}

// A follower that catches up over a slow link gets each append once, and again only when it may be
// lost. Concurrent ReadIndex calls cause no resends.
func TestAppendInFlightIsNotResent(t *testing.T) {
	const size = 100_000 // batch size: 100 ms on the link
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
			l.p.loop.Post(func(time.Time) { l.p.sm.raft.ReadIndex(nil, func(error) {}) })
			c.advance(10 * time.Millisecond)
		}
	}
	reads(2 * time.Second)
	if once := 3 * size * time.Second / raftgroup.TestMinLinkRate; appends < 2 || appends > 1+int(2*time.Second/once) {
		t.Errorf("%d appends in 2 s, want one per %v", appends, once)
	}
	reads(raftgroup.TestResendDelay)
	appends = 0
	l.p.ReportUnreachable(uint32(back.n))
	reads(20 * time.Millisecond)
	if appends != 1 {
		t.Errorf("%d appends after ReportUnreachable, want 1", appends)
	}
	c.lose = nil
	c.until("the follower to catch up", func() bool {
		return back.log.Segments().LastIndex() == l.log.Segments().LastIndex()
	})
}

// A follower's rejection proves that the append is no longer in flight, so it is resent
// immediately.
func TestRejectedAppendIsResentImmediately(t *testing.T) {
	c := newCluster(t, 106, nil)
	l := c.leader()
	l.stored(sequence(0))
	c.advance(time.Second)
	a, down := c.others(l)
	c.isolate(down, true)
	lost := 0
	c.lose = func(p packet) bool { // as if the mailbox were full
		lose := p.to == a.n && p.m.GetType() == pb.MsgApp && len(p.m.GetEntries()) > 0 && lost == 0
		if lose {
			lost++
		}
		return lose
	}
	began := c.clock.Now()
	l.stored(batchOf(7, 0, 1, 1, make([]byte, 1_000_000)))
	if took := c.clock.Now().Sub(began); lost != 1 || took > 500*time.Millisecond {
		t.Errorf("%d appends lost, response after %v; want 1 and at most 500ms", lost, took)
	}
}

// An append sent before the follower's replica was running is resent at its first message.
func TestRestartedFollowerCatchesUpImmediately(t *testing.T) {
	c := newCluster(t, 107, nil)
	l := c.leader()
	l.stored(sequence(0))
	c.advance(time.Second)
	_, back := c.others(l)
	back.kill(true)
	l.p.ReportUnreachable(uint32(back.n))
	// the node is up, but has not opened the replica yet
	l.stored(batchOf(7, 0, 1, 1, make([]byte, 1_000_000)))
	back.start()
	began := c.clock.Now()
	c.until("the follower to catch up", func() bool { return back.log.Segments().LastIndex() == l.log.Segments().LastIndex() })
	if took := c.clock.Now().Sub(began); took > 500*time.Millisecond {
		t.Errorf("caught up after %v, want at most 500ms", took)
	}
}
