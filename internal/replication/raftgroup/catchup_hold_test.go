package raftgroup_test

import (
	"math"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// crawling returns a leader with 60 obsolete batches and 5 live ones, and a follower that gets one
// more of them at each call of progress.
func crawling(t *testing.T) (l, slow *clusterNode, progress func()) {
	c := newCluster(t, 220, smallSegments)
	l = c.leader()
	_, slow = c.others(l)
	allowed := 0
	c.Lose = func(p steptest.Packet) bool {
		if !p.CarriesEntriesTo(slow.ID) {
			return false
		}
		if allowed == 0 {
			return true
		}
		allowed, p.Message.Entries = 0, p.Message.Entries[:1]
		return false
	}
	l.storeBatches(65, 1000)
	l.deleteBefore(60)
	return l, slow, func() {
		allowed = 1
		c.Until("the follower to get an entry", func() bool { return allowed == 0 })
	}
}

// Progress does not renew the time for which a follower holds back deletion. The follower then needs
// one snapshot.
func TestSlowFollowerDelaysDeletionOnlyTenMinutes(t *testing.T) {
	l, slow, progress := crawling(t)
	c, deleted := l.c, l.c.Clock.Now()
	for c.Clock.Now().Sub(deleted) < replicatest.CatchUpTimeout {
		if first := l.Log.Segments().FirstIndex(); first > slow.Log.Segments().LastIndex()+1 {
			t.Fatalf("after %v the leader has deleted entries that the follower needs", c.Clock.Now().Sub(deleted))
		}
		progress()
		c.Skip(time.Minute)
		l.p.ApplyRetention(math.MaxInt64)
	}
	c.Run()
	if first := l.Log.Segments().FirstOffset(); first < 57 {
		t.Fatalf("the leader's log starts at offset %d, want at least 57", first)
	}
	snapshots := 0
	c.Lose = func(p steptest.Packet) bool {
		if p.Message.GetType() == pb.MsgSnap {
			snapshots++
			l.requestDeletion(65)
		}
		return false
	}
	c.Until("the follower to catch up", func() bool { return slow.hasAllOf(l) })
	if snapshots > 1 {
		t.Errorf("%d snapshots sent, want at most 1", snapshots)
	}
}

func TestLowDiskEndsTheHoldForAFollower(t *testing.T) {
	l, _, progress := crawling(t)
	progress()
	l.full = true
	a, _ := l.c.others(l)
	a.full = true // so that leadership stays
	l.c.Advance(2 * time.Second)
	if first := l.Log.Segments().FirstOffset(); first < 57 || !l.p.Status().Ready {
		t.Errorf("log starts at offset %d, status %+v; want a leader with at least 57", first, l.p.Status())
	}
}

func TestLeaderChangeDoesNotRenewTheHold(t *testing.T) {
	l, _, _ := crawling(t)
	a, _ := l.c.others(l)
	l.p.TransferLeadership(a.ReplicaID())
	l.c.Advance(2 * time.Second)
	for _, n := range []*clusterNode{l, a} {
		if first := n.Log.Segments().FirstOffset(); first < 57 || !a.p.Status().Ready {
			t.Errorf("node %d: log starts at offset %d, want at least 57 under the new leader", n.ID, first)
		}
	}
}
