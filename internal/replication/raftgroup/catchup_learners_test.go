package raftgroup_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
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

// sharedMoves is several partitions that node 1 leads with one budget.
type sharedMoves struct {
	sharedBudget
	movers []*mover
}

// add returns a new partition with one batch of each of its producers.
func (s *sharedMoves) add(t *testing.T, producers batch.ProducerID) *mover {
	m := newMover(t, 1, smallSegments, func(c *cluster) {
		c.budget = s.budget
		c.throttle = func(uint32) raftgroup.Throttle { return raftgroup.Throttle{} }
		if len(s.movers) > 0 {
			c.Clock = s.movers[0].Clock
		}
	})
	s.movers = append(s.movers, m)
	s.partitions = append(s.partitions, m.cluster)

	for id := range producers {
		m.node(1).stored(batchOf(id, 0, 0, 1, []byte("record")))
	}
	return m
}

func (s *sharedMoves) reconcileFor(d time.Duration) {
	const tick = 100 * time.Millisecond
	for range d / tick {
		for _, m := range s.movers {
			m.reconcile()
		}
		s.advance(tick)
	}
}

// A node copies to 16 learners at a time. Those that wait for disk space must not be among them.
func TestFullLearnersDelayNoOtherMove(t *testing.T) {
	for _, needSnapshots := range []bool{false, true} {
		var s sharedMoves
		s.budget = raftgroup.NewCatchUpBudget(nil, memlimit.Plan{})

		// With this many producers, a full learner refuses the snapshot, and the leader repeats it.
		const producers = 200
		for range 20 {
			if m := s.add(t, producers); needSnapshots {
				m.trim(producers)
			}
		}
		for _, m := range s.movers {
			m.want(1, 2)
			m.node(2).full = true
		}
		s.reconcileFor(3 * time.Second)

		other := s.add(t, 10)
		other.want(1, 3)
		s.reconcileFor(3 * time.Second)
		if !other.reached() {
			t.Errorf("with snapshots %t: the move to a node with space has not ended", needSnapshots)
		}

		for _, m := range s.movers {
			m.node(2).full = false
		}
		s.reconcileFor(15 * time.Second)
		for i, m := range s.movers {
			if !m.reached() {
				t.Errorf("with snapshots %t: move %d has not ended after space was freed", needSnapshots, i)
			}
		}
	}
}
