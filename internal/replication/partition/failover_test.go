package partition

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
)

// doubted demands that a batch is refused because one before it may lie with an earlier leader.
func doubted(t *testing.T, a Ack) {
	t.Helper()
	if a.Err != errGapAfterFailover || !errors.Is(a.Err, raftgroup.ErrNotLeader) || a.Base != -1 {
		t.Fatalf("the answer to a batch that may have overtaken another one: %+v", a)
	}
}

// Five batches went to a leader that is cut off, and reach the next one, at once or much later, without any one of them. Those
// behind it are neither out of order nor a beginning: they come again, behind it.
func TestClusterBatchLiesWithTheOldLeader(t *testing.T) {
	for name, first := range map[string]batch.Identity{"known": {ID: 7, First: 1}, "new": {ID: 100 << 32}, "forgotten": {ID: 8, First: 50}} {
		for i := range 8 {
			missing, later := batch.Sequence(i/2), time.Duration(i%2)*time.Minute
			t.Run(fmt.Sprintf("%s/%d/%v", name, missing, later), func(t *testing.T) {
				nth := func(n batch.Sequence) []byte { return next(first.ID, first.First+n) }
				c := newCluster(t, 205, func(c *cluster) { c.forgotten = 100 })
				old := c.leader()
				old.stored(next(7, 0))
				c.isolate(old, true)
				for n := range batch.Sequence(5) {
					old.submit(nth(n), -1)
				}
				l := c.leader(old.n)
				c.pass(later)
				for n := range missing {
					l.produce(nth(n))
				}
				for n := missing + 1; n < 5; n++ {
					doubted(t, l.produce(nth(n)))
				}
				for n := range batch.Sequence(5) {
					if base := l.stored(nth(n)); base != batch.Offset(n)+1 {
						t.Fatalf("batch %d is at offset %d", n, base)
					}
				}
			})
		}
	}
}

// The first leader tells of a gap at once, a later one when it has lasted, and of all else at once.
func TestClusterEarlierLeaderIsNoExcuse(t *testing.T) {
	c := newCluster(t, 206, nil)
	old := c.leader()
	old.stored(next(7, 0))
	refusedFor(t, old.produce(next(7, 2)), dedupe.Gap)
	old.kill(true)
	l := c.leader()
	refusedFor(t, l.produce(batchOf(7, 0, 0, 2, []byte("cut differently"))), dedupe.Stale)
	refusedFor(t, l.produce(batchOf(7, 1, 5, 1, []byte("x"))), dedupe.EpochNotFromZero)
	doubted(t, l.produce(next(7, 2)))
	c.pass(reorder.GracePeriod)
	refusedFor(t, l.produce(next(7, 2)), dedupe.Gap)
	refusedFor(t, l.produce(next(7, 3)), dedupe.Gap)
}

// inherited has a leader pass on batches 1 to 5 of producer 7 and never hear that they are stored. It returns the next leader.
func inherited(c *cluster) *clusterNode {
	old := c.leader()
	old.stored(next(7, 0))
	a, b := c.others(old)
	c.cut[[2]int{a.n, old.n}], c.cut[[2]int{b.n, old.n}] = true, true
	for n := range batch.Sequence(5) {
		old.submit(next(7, 1+n), -1)
	}
	l := c.leader(old.n)
	c.isolate(old, false)
	return l
}

// The producer writes on at the next leader before it repeats what the last one has not answered. The retries get their offsets,
// however far it has come and whoever leads by then.
func TestClusterWindowIsOutrun(t *testing.T) {
	meanwhile := map[string]func(*cluster, *clusterNode){
		"nothing is applied": nil,
		"a minute passes":    func(c *cluster, _ *clusterNode) { c.pass(time.Minute) },
		"a third one leads":  func(c *cluster, l *clusterNode) { c.pass(time.Second); l.kill(true) },
		"all start again": func(c *cluster, l *clusterNode) {
			c.pass(time.Second)
			a, b := c.others(l)
			for _, n := range []*clusterNode{l, a, b} {
				n.kill(true)
				n.start()
			}
		},
	}
	for name, happen := range meanwhile {
		for _, ahead := range []batch.Sequence{1, 5, 27} {
			t.Run(fmt.Sprintf("%s/%d", name, ahead), func(t *testing.T) {
				c := newCluster(t, 207, nil)
				l := inherited(c)
				for n := range ahead {
					l.submit(next(7, 6+n), -1)
				}
				if happen != nil {
					happen(c, l)
					l = c.leader()
				}
				for _, n := range []batch.Sequence{1, 2, 3, 4, 5, 6 + ahead} {
					if base := l.stored(next(7, n)); base != batch.Offset(n) {
						t.Fatalf("batch %d is at offset %d", n, base)
					}
				}
				refusedFor(t, l.produce(next(7, 0)), dedupe.Stale)
			})
		}
	}
}

// A producer that repeats its batches before it writes on has a window of five, as at any other time.
func TestClusterWindowMovesOn(t *testing.T) {
	l := inherited(newCluster(t, 208, nil))
	for n := range batch.Sequence(6) {
		l.stored(next(7, 1+n))
	}
	refusedFor(t, l.produce(next(7, 1)), dedupe.Stale)
}
