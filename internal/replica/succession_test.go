package replica

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/batch"
	"github.com/oncemq/oncemq/internal/dedupe"
	"github.com/oncemq/oncemq/internal/pipeline"
)

// doubted demands that a batch is refused because one before it may lie with an earlier leader.
func doubted(t *testing.T, a Ack) {
	t.Helper()
	if a.Err != errElsewhere || !errors.Is(a.Err, ErrNotLeader) || a.Base != -1 {
		t.Fatalf("the answer to a batch that may have overtaken another one: %+v", a)
	}
}

// Five batches went to a leader that is cut off, and reach the next one, at once or much later, without any one of them. Those
// behind it are neither out of order nor a beginning: they come again, behind it.
func TestClusterBatchLiesWithTheOldLeader(t *testing.T) {
	for name, first := range map[string]batch.Stamp{"known": {ID: 7, First: 1}, "new": {ID: 100 << 32}, "forgotten": {ID: 8, First: 50}} {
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
	c.pass(pipeline.DoubtLasts)
	refusedFor(t, l.produce(next(7, 2)), dedupe.Gap)
	refusedFor(t, l.produce(next(7, 3)), dedupe.Gap)
}
