package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// newEpoch begins producer 7 anew, oldEpoch is what its predecessor still sends, behind 0.
func newEpoch() []byte { return batchOf(7, 1, 0, 1, []byte("epoch 1")) }
func oldEpoch() []byte { return batchOf(7, 0, 1, 1, []byte("epoch 0")) }

// restingVerdict is a leader that is known to lead, and a refusal that rests on a batch that no follower has on its disk.
func restingVerdict(t *testing.T, seed uint64) (c *cluster, l *clusterNode, resting, verdict *pending) {
	t.Helper()
	c = newCluster(t, seed, nil)
	l = c.leader()
	c.until("all in sync", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(0))
	a, b := c.others(l)
	a.frozen, b.frozen = true, true
	resting, verdict = l.submit(newEpoch(), -1), l.submit(oldEpoch(), -1)
	c.pass(300 * time.Millisecond)
	if v := l.p.sm.rejections; resting.ended() || verdict.ended() || len(v) != 1 || !v[0].confirmed {
		t.Fatalf("answered %+v, %+v; verdicts %+v", resting.ack, verdict.ack, v)
	}
	return c, l, resting, verdict
}

// A refusal comes when the batch that it rests on is committed.
func TestClusterVerdictWaitsForWhatItRestsOn(t *testing.T) {
	c, l, resting, verdict := restingVerdict(t, 301)
	a, _ := c.others(l)
	a.frozen = false
	c.until("the answers", func() bool { return resting.ended() && verdict.ended() })
	if resting.ack.Err != nil {
		t.Fatalf("%+v", resting.ack)
	}
	refusedFor(t, verdict.ack, dedupe.OldEpoch)
}

// The batch on which a refusal rests is lost with its leader: then nothing was refused, and the next leader stores what comes.
func TestClusterVerdictIsOverturned(t *testing.T) {
	c, l, resting, verdict := restingVerdict(t, 302)
	a, b := c.others(l)
	c.isolate(l, true)
	for _, n := range []*clusterNode{a, b} { // the batch was not on their disks
		n.kill(false)
		n.frozen = false
		n.start()
	}
	next := c.leader(l.n)
	next.stored(oldEpoch())
	c.isolate(l, false)
	c.until("the answers", func() bool { return resting.ended() && verdict.ended() })
	if !errors.Is(resting.ack.Err, raftgroup.ErrLeadershipLost) || !errors.Is(verdict.ack.Err, raftgroup.ErrNotLeader) {
		t.Fatalf("answers %+v, %+v", resting.ack, verdict.ack)
	}
}

// On one node a refusal waits for the disk: a process that ends before would know nothing of what it rests on. What rests on
// nothing that is on its way is refused at once.
func TestVerdictWaitsForTheDisk(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	s.start(func(error) {})
	must(t, s.partition.WaitOpen(t.Context()))
	s.accepted(next(7, 0))
	open := gate.Block()
	refusedFor(t, s.produce(next(7, 5)), dedupe.Gap)
	resting := s.submit(newEpoch())
	<-gate.Blocked
	verdict := s.submit(oldEpoch())
	wait(t, "the verdict", verdict.taken)
	s.do(func(time.Time) {})
	if verdict.ended() {
		t.Fatalf("refused for what is not on the disk: %+v", verdict.ack)
	}
	open()
	must(t, resting.wait(t).Err)
	refusedFor(t, verdict.wait(t), dedupe.OldEpoch)

	open = gate.Block()
	s.submit(batchOf(7, 1, 1, 1, []byte("x")))
	<-gate.Blocked
	never := s.submit(oldEpoch())
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	wait(t, "the verdict", never.taken)
	open()
	if a := never.wait(t); !errors.Is(a.Err, raftgroup.ErrOffline) || a.Base != -1 {
		t.Fatalf("refused for what never was on the disk: %+v", a)
	}
	_ = s.partition.Close()
	if s.held() != 0 {
		t.Errorf("%d bytes are held", s.held())
	}
	s.flushers.Close()
}
