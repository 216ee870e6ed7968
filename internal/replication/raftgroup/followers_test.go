package raftgroup_test

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// acks=1 waits for the leader's fsync, even across a re-election.
func TestAcks1WaitsForTheDiskAfterReelection(t *testing.T) {
	c := newCluster(t, 101)
	old := c.leader()
	a, b := c.others(old)
	old.stored(sequence(0))
	c.Advance(time.Second)
	old.Frozen = true
	old.Isolate(true)
	a.Isolate(true) // no other node can be elected
	p := old.submit(sequence(1), 1)
	// a replica with a stalled disk may not lead
	old.core.IgnoreDisk()
	c.Until("the old leader to step down", func() bool { return !old.p.Status().Ready })
	onDisk := old.Log.Segments().LastIndex()
	if p.ended() {
		t.Fatal("acknowledged while the disk is stalled")
	}
	for _, o := range []*clusterNode{a, b} {
		c.Cut[[2]int{o.ID, old.ID}], c.Cut[[2]int{old.ID, o.ID}] = false, false
	}
	c.Until("the old leader to lead again", func() bool { return old.core.TermStart() > 0 })
	c.Run()
	if p.ended() && p.ack.Err == nil && old.Log.Segments().LastIndex() == onDisk {
		t.Errorf("acks=1 succeeded (%+v), but the log on disk still ends at %d", p.ack, onDisk)
	}
	old.Frozen = false
}

func TestDownFollowerLeavesISR(t *testing.T) {
	c := newCluster(t, 104)
	l := c.leader()
	l.stored(sequence(0))
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	c.Advance(300 * time.Millisecond)
	_, dead := c.others(l)
	dead.Kill(true)
	c.Run()
	if in := l.p.Status().InSync; slices.Contains(in, dead.ReplicaID()) {
		t.Errorf("ISR right after ReportNodeDown = %x, want it without the follower", in)
	}
	c.Advance(5 * time.Second)
	if in := l.p.Status().InSync; slices.Contains(in, dead.ReplicaID()) {
		t.Errorf("ISR 5 s after ReportNodeDown = %x, want it without the follower", in)
	}
}

func TestSegmentsAreKeptTenMinutesForStuckFollower(t *testing.T) {
	c := newCluster(t, 105, smallSegments)
	l := c.leader()
	l.stored(sequence(0))
	_, full := c.others(l)
	full.Frozen = true // as on a full disk; it still responds to heartbeats
	for i := 1; i < 40; i++ {
		l.stored(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 1000)))
	}
	l.requestDeletion(-1)
	c.Advance(time.Second)
	for range 30 {
		c.Clock.Advance(time.Minute)
		c.Advance(2 * time.Second)
		l.p.ApplyRetention(math.MaxInt64)
		c.Advance(time.Second)
	}
	a, _ := c.others(l)
	t.Logf("after 30 minutes: leader has %d segments from %d, the healthy follower %d from %d",
		len(l.Log.Segments().Segments()), l.Log.Segments().FirstIndex(), len(a.Log.Segments().Segments()), a.Log.Segments().FirstIndex())
	if l.Log.Segments().FirstIndex() < 10 {
		t.Error("leader still keeps segments for a follower that makes no progress")
	}
}

// A follower that catches up over a slow link gets each append once, and again only when it may be
// lost. Concurrent ReadIndex calls cause no resends.
func TestAppendInFlightIsNotResent(t *testing.T) {
	const size = 100_000 // batch size: 100 ms on the link
	c := newCluster(t, 104)
	l := c.leader()
	l.stored(sequence(0))
	_, back := c.others(l)
	back.Kill(true)
	for i := range 3 {
		l.stored(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, size)))
	}
	back.Start()
	appends := 0
	c.Lose = func(p steptest.Packet) bool {
		if p.To != back.ID || p.Message.GetType() != pb.MsgApp || len(p.Message.GetEntries()) == 0 {
			return false
		}
		appends++
		return true
	}
	reads := func(d time.Duration) {
		for ; d > 0; d -= 10 * time.Millisecond {
			l.loop.Post(func(time.Time) { l.core.ReadIndex(nil, func(error) {}) })
			c.Advance(10 * time.Millisecond)
		}
	}
	reads(2 * time.Second)
	if once := 3 * size * time.Second / catchup.MinLinkRate; appends < 2 || appends > 1+int(2*time.Second/once) {
		t.Errorf("%d appends in 2 s, want one per %v", appends, once)
	}
	reads(catchup.ResendDelay)
	appends = 0
	l.p.ReportUnreachable(uint32(back.ID))
	reads(20 * time.Millisecond)
	if appends != 1 {
		t.Errorf("%d appends after ReportUnreachable, want 1", appends)
	}
	c.Lose = nil
	c.Until("the follower to catch up", func() bool {
		return back.Log.Segments().LastIndex() == l.Log.Segments().LastIndex()
	})
}

// A follower's rejection proves that the append is no longer in flight, so it is resent
// immediately.
func TestRejectedAppendIsResentImmediately(t *testing.T) {
	c := newCluster(t, 106)
	l := c.leader()
	l.stored(sequence(0))
	c.Advance(time.Second)
	a, down := c.others(l)
	down.Isolate(true)
	lost := 0
	c.Lose = func(p steptest.Packet) bool { // as if the mailbox were full
		lose := p.To == a.ID && p.Message.GetType() == pb.MsgApp && len(p.Message.GetEntries()) > 0 && lost == 0
		if lose {
			lost++
		}
		return lose
	}
	began := c.Clock.Now()
	l.stored(batchOf(7, 0, 1, 1, make([]byte, 1_000_000)))
	if took := c.Clock.Now().Sub(began); lost != 1 || took > 500*time.Millisecond {
		t.Errorf("%d appends lost, response after %v; want 1 and at most 500ms", lost, took)
	}
}

// An append sent before the follower's replica was running is resent at its first message.
func TestRestartedFollowerCatchesUpImmediately(t *testing.T) {
	c := newCluster(t, 107)
	l := c.leader()
	l.stored(sequence(0))
	c.Advance(time.Second)
	_, back := c.others(l)
	back.Kill(true)
	l.p.ReportUnreachable(uint32(back.ID))
	// the node is up, but has not opened the replica yet
	l.stored(batchOf(7, 0, 1, 1, make([]byte, 1_000_000)))
	back.Start()
	began := c.Clock.Now()
	c.Until("the follower to catch up", func() bool { return back.Log.Segments().LastIndex() == l.Log.Segments().LastIndex() })
	if took := c.Clock.Now().Sub(began); took > 500*time.Millisecond {
		t.Errorf("caught up after %v, want at most 500ms", took)
	}
}

func TestMinISRAboveReplicaCountRequiresAllReplicas(t *testing.T) {
	c := newCluster(t, 131, minInSync(5))
	l := c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(0))
	_, dead := c.others(l)
	dead.Kill(true)
	c.Advance(5 * time.Second)
	p := l.submit(sequence(1), -1)
	c.Run()
	if !p.ended() || !errors.Is(p.ack.Err, partition.ErrNotEnoughReplicas) {
		t.Errorf("with two of three replicas: ack = %+v, want ErrNotEnoughReplicas", p.ack)
	}
}
