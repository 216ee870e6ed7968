package partition

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// steadyCluster returns a cluster whose leader has its followers' reports.
func steadyCluster(t *testing.T, change func(*cluster)) (c *cluster, l, a, b *clusterNode) {
	t.Helper()
	c = newCluster(t, 230, change)
	l = c.leader()
	l.stored(next(7, 0))
	c.advance(time.Second)
	a, b = c.others(l)
	return c, l, a, b
}

// storedAtOnce stores a batch without time passing, and so without a tick or heartbeat.
func (n *clusterNode) storedAtOnce(b []byte, acks int16) {
	n.c.t.Helper()
	p := n.submit(b, acks)
	if n.c.run(); !p.ended() || p.ack.Err != nil {
		n.c.t.Fatalf("acks=%d: ended = %v, error = %v; want an acknowledgment before the next tick", acks, p.ended(), p.ack.Err)
	}
}

func (n *clusterNode) wantHighWatermark(want batch.Offset) {
	n.c.t.Helper()
	if got := n.p.Status().HighWatermark; got != want {
		n.c.t.Fatalf("node %d: high watermark = %d, want %d", n.n, got, want)
	}
}

// countTurns returns the number of each node's turns from now on.
func (c *cluster) countTurns() map[*clusterNode]int {
	turns := map[*clusterNode]int{}
	for _, n := range c.nodes {
		step := n.step
		n.step = func() bool {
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
	c, l, a, b := steadyCluster(t, nil)
	messages, turns := 0, c.countTurns()
	c.lose = func(packet) bool { messages++; return false }
	const batches = 10
	for n := range batch.Sequence(batches) {
		l.storedAtOnce(next(7, 1+n), -1)
	}
	if messages != 4*batches || turns[l] != 2*batches || turns[a] != batches || turns[b] != batches {
		t.Fatalf("%d batches took %d messages, and %d, %d and %d turns; want 4 messages, and 2, 1 and 1 turns each",
			batches, messages, turns[l], turns[a], turns[b])
	}
	a.wantHighWatermark(batches)
	c.advance(200 * time.Millisecond)
	a.wantHighWatermark(batches + 1)
}

// With one batch per tick, ticks cost a follower no turn, and heartbeat responses cost the leader
// none.
func TestTicksShareTheTurnsOfBatches(t *testing.T) {
	c, l, a, _ := steadyCluster(t, nil)
	const batches, heartbeats = 10, 5
	turns := c.countTurns()
	for n := range batch.Sequence(batches) {
		l.storedAtOnce(next(7, 1+n), -1)
		c.advance(100 * time.Millisecond)
	}
	if turns[l] != 3*batches || turns[a] != batches+heartbeats {
		t.Fatalf("the leader took %d turns and a follower %d, want %d and %d", turns[l], turns[a], 3*batches, batches+heartbeats)
	}
}

// A follower that hears no more from its leader holds back one tick, and loses none.
func TestHeldBackTicksStillCount(t *testing.T) {
	c, l, a, _ := steadyCluster(t, nil)
	l.storedAtOnce(next(7, 1), -1)
	c.lose = func(p packet) bool { return p.to == a.n }
	ticks := a.p.sm.raft.TestHooks().Ticks()
	c.advance(100 * time.Millisecond)
	held := a.p.sm.raft.TestHooks().Ticks() - ticks
	c.advance(200 * time.Millisecond)
	if all := a.p.sm.raft.TestHooks().Ticks() - ticks; held != 0 || all != 3 {
		t.Fatalf("a follower has run %d of 1 tick, and then %d of 3; want 0 and 3", held, all)
	}
}

func TestAcknowledgmentAfterTheCommitNeedsNoTurn(t *testing.T) {
	c, l, a, _ := steadyCluster(t, nil)
	a.frozen = true
	l.storedAtOnce(next(7, 1), -1)
	a.flushers.Step()
	if !c.deliver() || l.step() {
		t.Fatal("want an acknowledgment from the follower's flusher, and no turn of the leader")
	}
}

func TestSlowFollowerAppliesAKnownCommitWhenItsFlushEnds(t *testing.T) {
	c, l, a, _ := steadyCluster(t, nil)
	a.frozen = true
	l.storedAtOnce(next(7, 1), -1)
	l.storedAtOnce(next(7, 2), -1) // carries the commit of the first
	a.frozen = false
	c.run()
	a.wantHighWatermark(2)
}

type noWatcher struct{}

func (noWatcher) Changed() {}

func TestFollowerLearnsOfCommitsAtOnceWhileItIsRead(t *testing.T) {
	for name, read := range map[string]func(*Replica){
		"read":  func(p *Replica) { _, _ = p.Available(0, 1) },
		"watch": func(p *Replica) { p.Watch(noWatcher{}) },
	} {
		t.Run(name, func(t *testing.T) {
			c, l, a, b := steadyCluster(t, nil)
			l.storedAtOnce(next(7, 1), -1)
			a.wantHighWatermark(1)
			read(a.p)
			c.run()
			a.wantHighWatermark(2)
			l.storedAtOnce(next(7, 2), -1)
			a.wantHighWatermark(3)
			b.wantHighWatermark(2)

			a.frozen = true // the commit arrives before its flush ends
			l.storedAtOnce(next(7, 3), -1)
			a.frozen = false
			c.run()
			a.wantHighWatermark(4)

			c.advance(11 * time.Second)
			l.storedAtOnce(next(7, 4), -1)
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
		"acks=1":                       {acks: 1, leaderLast: true, otherFrozen: true},
		"acks=all, the leader last":    {acks: -1, leaderLast: true, otherFrozen: true},
		"acks=all, a follower last":    {acks: -1, otherFrozen: true},
		"all in sync, the leader last": {acks: -1, minInSync: 3, leaderLast: true},
		"all in sync, a follower last": {acks: -1, minInSync: 3},
	} {
		t.Run(name, func(t *testing.T) {
			c, l, a, b := steadyCluster(t, func(c *cluster) { c.minInSync = test.minInSync })
			last := a
			if test.leaderLast {
				last = l
			}
			a.frozen, b.frozen = test.acks == 1, test.otherFrozen
			last.frozen = true
			p := l.submit(next(7, 1), test.acks)
			if c.run(); p.ended() {
				t.Fatal("response before the last fsync")
			}
			last.frozen = false
			if c.run(); !p.ended() || p.ack.Err != nil {
				t.Fatalf("after the last fsync: ended = %v, error = %v", p.ended(), p.ack.Err)
			}
		})
	}
}

// The empty append after a heartbeat response is how a leader finds that its last append was lost.
func TestSilentlyLostAppendIsResentToUnreadFollowers(t *testing.T) {
	c, l, _, _ := steadyCluster(t, nil)
	c.lose = func(p packet) bool { return p.m.GetType() == pb.MsgApp }
	p := l.submit(next(7, 1), -1)
	c.run()
	c.lose = nil
	if c.advance(500 * time.Millisecond); !p.ended() || p.ack.Err != nil {
		t.Fatalf("ended = %v, error = %v; want an acknowledgment", p.ended(), p.ack.Err)
	}
}
