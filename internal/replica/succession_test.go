package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/batch"
	"github.com/oncemq/oncemq/internal/dedupe"
)

// doubted demands that a batch is refused because one before it may lie with an earlier leader.
func doubted(t *testing.T, a Ack) {
	t.Helper()
	if a.Err != errElsewhere || !errors.Is(a.Err, ErrNotLeader) || a.Base != -1 {
		t.Fatalf("the answer to a batch that may have overtaken another one: %+v", a)
	}
}

// A batch lies with a leader that is cut off, and those behind it reach the next one, at once or much later. They are neither
// out of order nor a beginning: they come again, behind the first.
func TestClusterBatchLiesWithTheOldLeader(t *testing.T) {
	for name, first := range map[string]batch.Stamp{
		"known":     {ID: 7, First: 1},
		"new epoch": {ID: 7, Epoch: 1},
		"new":       {ID: 100 << 32},
		"forgotten": {ID: 8, First: 50},
	} {
		for _, later := range []time.Duration{0, time.Minute} {
			t.Run(name+"/"+later.String(), func(t *testing.T) {
				nth := func(n batch.Sequence) []byte { return batchOf(first.ID, first.Epoch, first.First+n, 1, []byte("x")) }
				c := newCluster(t, 205, func(c *cluster) { c.forgotten = 100 })
				old := c.leader()
				old.stored(next(7, 0))
				c.isolate(old, true)
				old.submit(nth(0), -1)
				l := c.leader(old.n)
				c.pass(later)
				doubted(t, l.produce(nth(1)))
				outrun(t, l.produce(nth(2)))
				for n := range batch.Sequence(3) {
					if base := l.stored(nth(n)); base != batch.Offset(n)+1 {
						t.Fatalf("batch %d is at offset %d", n, base)
					}
				}
			})
		}
	}
}

// Where nothing can lie with an earlier leader a gap is one at once, and elsewhere when the batch comes a third time.
func TestClusterEarlierLeaderIsNoExcuse(t *testing.T) {
	c := newCluster(t, 206, nil)
	old := c.leader()
	refusedFor(t, old.produce(next(9, 2)), dedupe.FirstContactNotZero) // it is the first
	for id := range batch.ProducerID(4) {
		old.stored(next(id, 0))
	}
	old.kill(true)
	l := c.leader()

	l.stored(next(0, 1))
	refusedFor(t, l.produce(next(0, 3)), dedupe.Gap)
	l.stored(next(1, 0)) // a retry
	refusedFor(t, l.produce(next(1, 2)), dedupe.Gap)
	refusedFor(t, l.produce(batchOf(2, 0, 0, 2, []byte("cut differently"))), dedupe.Stale)
	doubted(t, l.produce(next(3, 3)))
	l.stored(next(3, 1))
	doubted(t, l.produce(next(3, 3))) // 2 is not back in its place yet
	refusedFor(t, l.produce(next(3, 3)), dedupe.Gap)
}
