package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// newEpoch is the first batch of producer 7 in epoch 1. oldEpoch is a late batch from epoch 0.
func newEpoch() []byte { return batchOf(7, 1, 0, 1, []byte("epoch 1")) }
func oldEpoch() []byte { return batchOf(7, 0, 1, 1, []byte("epoch 0")) }

// leaderWithPendingRejection returns a confirmed leader with a rejection that depends on a batch
// that no follower has fsynced.
func leaderWithPendingRejection(t *testing.T, seed uint64) (c *cluster, l *clusterNode, earlier, rejection *pending) {
	t.Helper()
	c = newCluster(t, seed, nil)
	l = c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(0))
	a, b := c.others(l)
	a.Frozen, b.Frozen = true, true
	earlier, rejection = l.submit(newEpoch(), -1), l.submit(oldEpoch(), -1)
	c.Advance(300 * time.Millisecond)
	if v := l.p.sm.rejections; earlier.ended() || rejection.ended() || len(v) != 1 || !v[0].confirmed {
		t.Fatalf("responses %+v, %+v, rejections %+v; want no response and one confirmed rejection", earlier.ack, rejection.ack, v)
	}
	return c, l, earlier, rejection
}

func TestRejectionWaitsForEarlierEntriesToCommit(t *testing.T) {
	c, l, earlier, rejection := leaderWithPendingRejection(t, 301)
	a, _ := c.others(l)
	a.Frozen = false
	c.Until("the responses", func() bool { return earlier.ended() && rejection.ended() })
	if earlier.ack.Err != nil {
		t.Fatalf("%+v", earlier.ack)
	}
	wantRejected(t, rejection.ack, dedupe.OldEpoch)
}

// The batch that a rejection depends on is lost in a failover. The rejection becomes retriable, and
// the next leader stores the rejected batch.
func TestRejectionIsCanceledByFailover(t *testing.T) {
	c, l, earlier, rejection := leaderWithPendingRejection(t, 302)
	a, b := c.others(l)
	l.Isolate(true)
	for _, n := range []*clusterNode{a, b} { // the batch was not on their disks
		n.Kill(false)
		n.Frozen = false
		n.Start()
	}
	next := c.leader(l.ID)
	next.stored(oldEpoch())
	l.Isolate(false)
	c.Until("the responses", func() bool { return earlier.ended() && rejection.ended() })
	if !errors.Is(earlier.ack.Err, raftgroup.ErrLeadershipLost) || !errors.Is(rejection.ack.Err, raftgroup.ErrNotLeader) {
		t.Fatalf("unexpected responses %+v, %+v", earlier.ack, rejection.ack)
	}
}

// On a single node a rejection waits for the fsync of the entries it depends on, which a crash
// would lose. A rejection that depends on nothing in flight is immediate.
func TestRejectionWaitsForFsync(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	s.start(func(error) {})
	must(t, s.partition.WaitOpen(t.Context()))
	s.accepted(next(7, 0))
	open := gate.Block()
	wantRejected(t, s.produce(next(7, 5)), dedupe.SequenceGap)
	earlier := s.submit(newEpoch())
	<-gate.Blocked
	rejection := s.submit(oldEpoch())
	s.awaitAdmission(rejection)
	if rejection.ended() {
		t.Fatalf("rejection depends on a batch that is not fsynced: %+v", rejection.ack)
	}
	open()
	must(t, earlier.wait(t).Err)
	wantRejected(t, rejection.wait(t), dedupe.OldEpoch)

	open = gate.Block()
	s.submit(batchOf(7, 1, 1, 1, []byte("x")))
	<-gate.Blocked
	never := s.submit(oldEpoch())
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	s.awaitAdmission(never)
	open()
	if a := never.wait(t); !errors.Is(a.Err, raftgroup.ErrOffline) || a.Base != -1 {
		t.Fatalf("rejection that depends on a lost batch = %+v, want ErrOffline", a)
	}
	_ = s.partition.Close()
	if s.held() != 0 {
		t.Errorf("held bytes = %d, want 0", s.held())
	}
	s.flushers.Close()
}
