package partition

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// deleteBefore advances the log start offset.
func (n *clusterNode) deleteBefore(offset batch.Offset) {
	n.p.loop.Post(func(time.Time) { n.p.sm.proposeLogStart(offset, reasonDeleteRecords) })
	n.c.run()
}

// skip lets d pass with only a second of ticks.
func (c *cluster) skip(d time.Duration) {
	c.clock.Advance(d - time.Second)
	c.advance(time.Second)
}

// crawling returns a leader with 60 obsolete batches and 5 live ones, and a follower that gets one
// more of them at each call of progress.
func crawling(t *testing.T) (l, slow *clusterNode, progress func()) {
	setSegmentBytes(t, 4<<10)
	c := newCluster(t, 220, nil)
	l = c.leader()
	_, slow = c.others(l)
	allowed := 0
	c.lose = func(p packet) bool {
		if !carriesEntriesTo(p, slow) {
			return false
		}
		if allowed == 0 {
			return true
		}
		allowed, p.m.Entries = 0, p.m.Entries[:1]
		return false
	}
	l.storeBatches(65, 1000)
	l.deleteBefore(60)
	return l, slow, func() {
		allowed = 1
		c.until("the follower to get an entry", func() bool { return allowed == 0 })
	}
}

// Progress does not renew the time for which a follower holds back deletion. The follower then needs
// one snapshot.
func TestSlowFollowerDelaysDeletionOnlyTenMinutes(t *testing.T) {
	l, slow, progress := crawling(t)
	c, deleted := l.c, l.c.clock.Now()
	for c.clock.Now().Sub(deleted) < raftgroup.TestCatchUpTimeout {
		if first := l.log.Segments().FirstIndex(); first > slow.log.Segments().LastIndex()+1 {
			t.Fatalf("after %v the leader has deleted entries that the follower needs", c.clock.Now().Sub(deleted))
		}
		progress()
		c.skip(time.Minute)
		maintain(l.p, raftgroup.TaskRetention)
	}
	c.run()
	if first := l.log.Segments().FirstOffset(); first < 57 {
		t.Fatalf("the leader's log starts at offset %d, want at least 57", first)
	}
	snapshots := 0
	c.lose = func(p packet) bool {
		if p.m.GetType() == pb.MsgSnap {
			snapshots++
			l.p.loop.Post(func(time.Time) { l.p.sm.proposeLogStart(65, reasonDeleteRecords) })
		}
		return false
	}
	c.until("the follower to catch up", func() bool { return slow.hasAllOf(l) })
	if snapshots > 1 {
		t.Errorf("%d snapshots sent, want at most 1", snapshots)
	}
}

func TestLowDiskEndsTheHoldForAFollower(t *testing.T) {
	l, _, progress := crawling(t)
	progress()
	l.full.Store(true)
	a, _ := l.c.others(l)
	a.full.Store(true) // so that leadership stays
	l.c.advance(2 * time.Second)
	if first := l.log.Segments().FirstOffset(); first < 57 || !l.p.Status().Ready {
		t.Errorf("log starts at offset %d, status %+v; want a leader with at least 57", first, l.p.Status())
	}
}

func TestLeaderChangeDoesNotRenewTheHold(t *testing.T) {
	l, _, _ := crawling(t)
	a, _ := l.c.others(l)
	l.p.TransferLeadership(replicaOf(a.n))
	l.c.advance(2 * time.Second)
	for _, n := range []*clusterNode{l, a} {
		if first := n.log.Segments().FirstOffset(); first < 57 || !a.p.Status().Ready {
			t.Errorf("node %d: log starts at offset %d, want at least 57 under the new leader", n.n, first)
		}
	}
}

// A follower rolls by segment.ms, and also if its own segment.ms is far longer than the leader's. It
// deletes only what the leader has deleted, whatever its own retention.ms.
func TestFollowersHoldAboutAsManyBytesAsTheLeader(t *testing.T) {
	c := newCluster(t, 221, nil)
	l := c.leader()
	same, other := c.others(l)
	for n, age := range map[*clusterNode]time.Duration{l: time.Minute, same: time.Minute, other: time.Hour} {
		settings := testSettings()
		if settings.SegmentAge, settings.Retention = age, 0; n == l {
			settings.Retention = 5 * time.Minute
		}
		n.p.ApplyConfig(func() *Settings { return settings })
	}
	minute := func() {
		c.skip(time.Minute)
		for _, n := range c.nodes {
			maintain(n.p, raftgroup.TaskRetention)
		}
		c.run()
	}
	for range 40 {
		l.stored(withTimestamp(batchOf(-1, -1, -1, 1, make([]byte, 10_000)), c.clock.Now()))
		minute()
		for n, most := range map[*clusterNode]int64{same: l.p.Size() * 11 / 10, other: 3 * l.p.Size()} {
			if n.p.Size() > most || n.log.Segments().FirstOffset() > l.p.Status().LogStart {
				t.Fatalf("node %d holds %d bytes from offset %d, the leader %d from %d",
					n.n, n.p.Size(), n.log.Segments().FirstOffset(), l.p.Size(), l.p.Status().LogStart)
			}
		}
	}
	for range 7 {
		minute()
	}
	for _, n := range c.nodes {
		if first := n.log.Segments().FirstOffset(); first != 40 {
			t.Errorf("node %d: idle log starts at offset %d, want 40", n.n, first)
		}
	}
}
