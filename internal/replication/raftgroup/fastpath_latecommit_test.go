package raftgroup_test

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// steadyCluster returns a cluster whose leader has its followers' reports.
func steadyCluster(t *testing.T, options ...func(*cluster)) (c *cluster, l, a, b *clusterNode) {
	t.Helper()
	c = newCluster(t, 230, options...)
	l = c.leader()
	l.stored(sequence(0))
	c.Advance(time.Second)
	a, b = c.others(l)
	return c, l, a, b
}

// storedAtOnce stores a batch without time passing, and so without a tick or heartbeat.
func (n *clusterNode) storedAtOnce(b []byte, acks int16) {
	n.c.T.Helper()
	p := n.submit(b, acks)
	if n.c.Run(); !p.ended() || p.ack.Err != nil {
		n.c.T.Fatalf("acks=%d: ended = %v, error = %v; want an acknowledgment before the next tick", acks, p.ended(), p.ack.Err)
	}
}

func (n *clusterNode) wantHighWatermark(want batch.Offset) {
	n.c.T.Helper()
	if got := n.p.Status().HighWatermark; got != want {
		n.c.T.Fatalf("node %d: high watermark = %d, want %d", n.ID, got, want)
	}
}

// countTurns returns the number of each node's turns from now on.
func (c *cluster) countTurns() map[*clusterNode]int {
	turns := map[*clusterNode]int{}
	for _, n := range c.nodes {
		step := n.Step
		n.Step = func() bool {
			some := step()
			if some {
				turns[n]++
			}
			return some
		}
	}
	return turns
}

func TestBatchCostsOneAppendAndOneTurnPerFollower(t *testing.T) {
	c, l, a, b := steadyCluster(t)
	messages, turns := 0, c.countTurns()
	c.Lose = func(steptest.Packet) bool { messages++; return false }
	const batches = 10
	for n := range batches {
		l.storedAtOnce(sequence(1+n), -1)
	}
	if messages != 4*batches || turns[l] != 2*batches || turns[a] != batches || turns[b] != batches {
		t.Fatalf("%d batches took %d messages, and %d, %d and %d turns; want 4 messages, and 2, 1 and 1 turns each",
			batches, messages, turns[l], turns[a], turns[b])
	}
	a.wantHighWatermark(batches)
	c.Advance(200 * time.Millisecond)
	a.wantHighWatermark(batches + 1)
}

// With one batch per tick, ticks cost a follower no turn, and heartbeat responses cost the leader
// none.
func TestTicksShareTheTurnsOfBatches(t *testing.T) {
	c, l, a, _ := steadyCluster(t)
	const batches, heartbeats = 10, 5
	turns := c.countTurns()
	for n := range batches {
		l.storedAtOnce(sequence(1+n), -1)
		c.Advance(100 * time.Millisecond)
	}
	if turns[l] != 3*batches || turns[a] != batches+heartbeats {
		t.Fatalf("the leader took %d turns and a follower %d, want %d and %d", turns[l], turns[a], 3*batches, batches+heartbeats)
	}
}

// A follower that hears no more from its leader holds back one tick, and loses none.
func TestHeldBackTicksStillCount(t *testing.T) {
	c, l, a, _ := steadyCluster(t)
	l.storedAtOnce(sequence(1), -1)
	c.Lose = func(p steptest.Packet) bool { return p.To == a.ID }
	ticks := a.core.Ticks()
	c.Advance(100 * time.Millisecond)
	held := a.core.Ticks() - ticks
	c.Advance(200 * time.Millisecond)
	if all := a.core.Ticks() - ticks; held != 0 || all != 3 {
		t.Fatalf("a follower has run %d of 1 tick, and then %d of 3; want 0 and 3", held, all)
	}
}

func TestAcknowledgmentAfterTheCommitNeedsNoTurn(t *testing.T) {
	c, l, a, _ := steadyCluster(t)
	a.Frozen = true
	l.storedAtOnce(sequence(1), -1)
	a.Flushers.Step()
	if !c.Deliver() || l.Step() {
		t.Fatal("want an acknowledgment from the follower's flusher, and no turn of the leader")
	}
}

func TestSlowFollowerAppliesAKnownCommitWhenItsFlushEnds(t *testing.T) {
	c, l, a, _ := steadyCluster(t)
	a.Frozen = true
	l.storedAtOnce(sequence(1), -1)
	l.storedAtOnce(sequence(2), -1) // carries the commit of the first
	a.Frozen = false
	c.Run()
	a.wantHighWatermark(2)
}

type noWatcher struct{}

func (noWatcher) Changed() {}

func TestFollowerLearnsOfCommitsAtOnceWhileItIsRead(t *testing.T) {
	for name, read := range map[string]func(*partition.Replica){
		"read":  func(p *partition.Replica) { _, _ = p.Available(0, 1) },
		"watch": func(p *partition.Replica) { p.Watch(noWatcher{}) },
	} {
		t.Run(name, func(t *testing.T) {
			c, l, a, b := steadyCluster(t)
			l.storedAtOnce(sequence(1), -1)
			a.wantHighWatermark(1)
			read(a.p)
			c.Run()
			a.wantHighWatermark(2)
			l.storedAtOnce(sequence(2), -1)
			a.wantHighWatermark(3)
			b.wantHighWatermark(2)

			a.Frozen = true // the commit arrives before its flush ends
			l.storedAtOnce(sequence(3), -1)
			a.Frozen = false
			c.Run()
			a.wantHighWatermark(4)

			c.Advance(11 * time.Second)
			l.storedAtOnce(sequence(4), -1)
			a.wantHighWatermark(4)
		})
	}
}

// Whichever disk is last, the response that waits for it needs no tick.
func TestResponseNeverWaitsForATick(t *testing.T) {
	for name, test := range map[string]struct {
		acks        int16
		minInSync   int
		leaderLast  bool
		otherFrozen bool
	}{
		"acks=1, the leader last":      {acks: 1, leaderLast: true, otherFrozen: true},
		"acks=1, a follower last":      {acks: 1, otherFrozen: true},
		"acks=all, the leader last":    {acks: -1, leaderLast: true, otherFrozen: true},
		"acks=all, a follower last":    {acks: -1, otherFrozen: true},
		"all in sync, the leader last": {acks: -1, minInSync: 3, leaderLast: true},
		"all in sync, a follower last": {acks: -1, minInSync: 3},
	} {
		t.Run(name, func(t *testing.T) {
			c, l, a, b := steadyCluster(t, minInSync(test.minInSync))
			last := a
			if test.leaderLast {
				last = l
			}
			b.Frozen = test.otherFrozen
			last.Frozen = true
			p := l.submit(sequence(1), test.acks)
			if c.Run(); p.ended() {
				t.Fatal("response before the last fsync")
			}
			last.Frozen = false
			if c.Run(); !p.ended() || p.ack.Err != nil {
				t.Fatalf("after the last fsync: ended = %v, error = %v", p.ended(), p.ack.Err)
			}
		})
	}
}

// The empty append after a heartbeat response is how a leader finds that its last append was lost.
func TestSilentlyLostAppendIsResentToUnreadFollowers(t *testing.T) {
	c, l, _, _ := steadyCluster(t)
	c.Lose = func(p steptest.Packet) bool { return p.Message.GetType() == pb.MsgApp }
	p := l.submit(sequence(1), -1)
	c.Run()
	c.Lose = nil
	if c.Advance(500 * time.Millisecond); !p.ended() || p.ack.Err != nil {
		t.Fatalf("ended = %v, error = %v; want an acknowledgment", p.ended(), p.ack.Err)
	}
}
