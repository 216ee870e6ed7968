package raftgroup_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// A learner gains on its leader at the throttle's rate, even if the partition receives more.
func TestLearnerCatchesUpAtThrottleRate(t *testing.T) {
	const rate, size, backlog = 200_000, 10_000, 100
	for _, perTick := range []int{0, 6} { // three times the rate
		m := newMover(t, 1, func(c *cluster) {
			c.throttle = func(uint32) raftgroup.Throttle { return raftgroup.Throttle{Rate: rate} }
		})
		l := m.leader()
		l.storeBatches(backlog, size)
		m.want(1, 2)
		start := m.Clock.Now()
		m.Until("the promotion", func() bool {
			l.storeBatches(perTick, size)
			m.reconcile()
			return m.reached()
		})
		if took, want := m.Clock.Now().Sub(start), backlog*size*time.Second/rate; took < want*9/10 || took > want*13/10 {
			t.Errorf("with %d batches per tick: move took %v, want about %v", perTick, took, want)
		}
	}
}
