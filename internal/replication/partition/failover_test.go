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
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// wantGapAfterFailover checks that a batch got a retriable error because its predecessor may have
// gone to an earlier leader.
func wantGapAfterFailover(t *testing.T, a Ack) {
	t.Helper()
	if a.Err != errGapAfterFailover || !errors.Is(a.Err, raftgroup.ErrNotLeader) || a.Base != -1 {
		t.Fatalf("response = %+v, want errGapAfterFailover", a)
	}
}

// Five batches went to a partitioned leader. All but one reach the next leader, immediately or much
// later. Those after the missing one are neither fatally rejected nor accepted as a first batch,
// and are stored when retried in order.
func TestGapAfterFailoverIsRetriable(t *testing.T) {
	for name, first := range map[string]batch.Identity{"known": {ID: 7, First: 1}, "new": {ID: 100 << 32}, "expired": {ID: 8, First: 50}} {
		for i := range testsize.Pick(3, 8) {
			missing, later := batch.Sequence(i/2), time.Duration(i%2)*time.Minute
			t.Run(fmt.Sprintf("%s/%d/%v", name, missing, later), func(t *testing.T) {
				nth := func(n batch.Sequence) []byte { return next(first.ID, first.First+n) }
				c := newCluster(t, 205, func(c *cluster) { c.expired = 100 })
				old := c.leader()
				old.stored(next(7, 0))
				old.Isolate(true)
				for n := range batch.Sequence(5) {
					old.submit(nth(n), -1)
				}
				l := c.leader(old.ID)
				c.Advance(later)
				for n := range missing {
					l.produce(nth(n))
				}
				for n := missing + 1; n < 5; n++ {
					wantGapAfterFailover(t, l.produce(nth(n)))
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

// The first leader rejects a gap immediately, a later leader only after the grace period. Other
// rejections are always immediate.
func TestFailoverGraceCoversOnlyBriefGaps(t *testing.T) {
	c := newCluster(t, 206, nil)
	old := c.leader()
	old.stored(next(7, 0))
	wantRejected(t, old.produce(next(7, 2)), dedupe.SequenceGap)
	old.Kill(true)
	l := c.leader()
	wantRejected(t, l.produce(batchOf(7, 0, 0, 2, []byte("cut differently"))), dedupe.Stale)
	wantRejected(t, l.produce(batchOf(7, 1, 5, 1, []byte("x"))), dedupe.EpochNotFromZero)
	wantGapAfterFailover(t, l.produce(next(7, 2)))
	c.Advance(reorder.GracePeriod)
	wantRejected(t, l.produce(next(7, 2)), dedupe.SequenceGap)
	wantRejected(t, l.produce(next(7, 3)), dedupe.SequenceGap)
}

// failOverWithUnackedBatches has a leader replicate batches 1 to 5 of producer 7 without getting
// the acknowledgments. It returns the next leader.
func failOverWithUnackedBatches(c *cluster) *clusterNode {
	old := c.leader()
	old.stored(next(7, 0))
	a, b := c.others(old)
	c.Cut[[2]int{a.ID, old.ID}], c.Cut[[2]int{b.ID, old.ID}] = true, true
	for n := range batch.Sequence(5) {
		old.submit(next(7, 1+n), -1)
	}
	l := c.leader(old.ID)
	old.Isolate(false)
	return l
}

// The producer writes on to the next leader before it retries its unacknowledged batches. The
// retries get their original offsets, however far it has advanced and whichever replica leads by
// then.
func TestRetryOutsideWindowIsRecognizedAfterFailover(t *testing.T) {
	meanwhile := map[string]func(*cluster, *clusterNode){
		"nothing is applied": nil,
		"a minute passes":    func(c *cluster, _ *clusterNode) { c.Advance(time.Minute) },
		"second failover":    func(c *cluster, l *clusterNode) { c.Advance(time.Second); l.Kill(true) },
		"all restart": func(c *cluster, l *clusterNode) {
			c.Advance(time.Second)
			a, b := c.others(l)
			for _, n := range []*clusterNode{l, a, b} {
				n.Kill(true)
				n.Start()
			}
		},
	}
	for name, happen := range meanwhile {
		for _, ahead := range []batch.Sequence{1, 5, 27} {
			t.Run(fmt.Sprintf("%s/%d", name, ahead), func(t *testing.T) {
				c := newCluster(t, 207, withRules1)
				l := failOverWithUnackedBatches(c)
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
				wantRejected(t, l.produce(next(7, 0)), dedupe.Stale)
			})
		}
	}
}

// Under dedupe.Rules1, a producer that retries before it writes on has the regular window of five.
func TestCaughtUpProducerHasRegularWindow(t *testing.T) {
	l := failOverWithUnackedBatches(newCluster(t, 208, withRules1))
	for n := range batch.Sequence(6) {
		l.stored(next(7, 1+n))
	}
	wantRejected(t, l.produce(next(7, 1)), dedupe.Stale)
}
