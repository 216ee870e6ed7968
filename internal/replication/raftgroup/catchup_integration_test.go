//go:build integration

package raftgroup_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/catchup"
)

// A leader reads what a follower lacks once, and outside its loop, however often the follower is
// probed or reported unreachable while the entries are in flight. Two batches do not fit into one
// message.
func TestCatchUpReadsEachEntryOnce(t *testing.T) {
	const count, size = 10, 600_000
	var meter readMeter
	c := newCluster(t, 201, func(c *cluster) { c.SegmentBytes = 2 << 20 }, meter.install)
	l := c.leader()
	_, back := c.others(l)
	back.Kill(true)
	l.p.ReportUnreachable(uint32(back.ID))
	meter.watch(l)
	l.storeBatches(count, size)
	c.Advance(3 * time.Second)
	if read := meter.bytes[l.ID]; read > 0 {
		t.Errorf("%d bytes read for a follower that is down", read)
	}
	back.Start()
	back.Frozen = true // the entries stay unacknowledged
	for i := 0; !back.hasAllOf(l); i++ {
		if back.Frozen = i%10 != 0; i == 600 {
			t.Fatal("the follower has not caught up")
		}
		l.p.ReportUnreachable(uint32(back.ID))
		c.Advance(100 * time.Millisecond)
	}
	if read := meter.bytes[l.ID]; read < count*size || read > count*size*101/100 {
		t.Errorf("%d bytes read, want the %d that the follower needed", read, count*size)
	}
	if meter.onLoop[l.ID] > 0 {
		t.Errorf("%d bytes read on the loop goroutine", meter.onLoop[l.ID])
	}
}

func TestLiveWindowFollowsMemoryPlan(t *testing.T) {
	for name, test := range map[string]struct {
		limit             int64
		count, size, want int
	}{
		"no limit":      {limit: 0, count: 10, size: 1_000_000, want: 1},
		"256 MiB":       {limit: 256 << 20, count: 10, size: 1_000_000, want: 2},
		"small appends": {limit: 256 << 20, count: 200, size: 100, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 220, func(c *cluster) {
				c.newBudget = func() *catchup.Budget {
					return catchup.NewBudget(nil, memlimit.Plan{Limit: test.limit})
				}
			})
			l := c.leader()
			l.storeBatches(1, 100)
			c.Delay = roundTrip / 2
			var last *pending
			for range test.count {
				last = l.submit(batchOf(-1, -1, -1, 1, make([]byte, test.size)), -1)
				c.Run()
			}
			if got := c.roundTripsUntil("the last response", last.ended); got != test.want || last.ack.Err != nil {
				t.Errorf("took %d round trips with error %v, want %d", got, last.ack.Err, test.want)
			}
		})
	}
}

// newRebuild adds a learner over a long link. It lacks count batches of size bytes, and the leader
// has the budget of the memory limit.
func newRebuild(t *testing.T, limit int64, count, size int) (k *mover, l, learner *clusterNode) {
	k = newMover(t, 3, func(c *cluster) {
		c.newBudget = func() *catchup.Budget {
			return catchup.NewBudget(nil, memlimit.Plan{Limit: limit})
		}
	})
	l, learner = k.leader(), k.node(4)
	l.storeBatches(count, size)
	k.Delay = roundTrip / 2
	k.want(1, 2, 3, 4)
	k.reconcile()
	return k, l, learner
}

// No number of these batches makes exactly 4 MiB.
func TestFullRoundsFillWindow(t *testing.T) {
	for _, test := range []struct {
		limit             int64
		count, size, want int
	}{
		{limit: 256 << 20, count: 100, size: 100_000, want: 2},
		{limit: 512 << 20, count: 18, size: 1_000_000, want: 4},
		{limit: 0, count: 34, size: 1_000_000, want: 8},
	} {
		k, l, learner := newRebuild(t, test.limit, test.count, test.size)
		most := 0
		k.roundTripsUntil("the learner", func() bool {
			most = max(most, l.roundsTo(learner))
			return learner.hasAllOf(l)
		})
		if most != test.want {
			t.Errorf("memory limit of %d MiB: %d rounds in flight, want %d", test.limit>>20, most, test.want)
		}
		k.Advance(time.Second)
	}
}

// A follower with room for half the leader's window drops appends once, not in every window.
func TestWindowShrinksToFollowersBacklog(t *testing.T) {
	k, l, learner := newRebuild(t, 512<<20, 40, 1_000_000)
	k.roundTripsUntil("the learner", func() bool {
		if learner.Backlog != nil {
			learner.Backlog.Limit = 8 << 20
		}
		return learner.hasAllOf(l)
	})
	if s := l.budget.Stats(); s.Stalls != 1 || s.ReadBytes > 40_000_000+16<<20 {
		t.Errorf("budget = %+v, want one loss and at most one window read twice", s)
	}
	k.Advance(time.Second)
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
		c.throttle = func(uint32) catchup.Throttle { return catchup.Throttle{} }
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
		s.budget = catchup.NewBudget(nil, memlimit.Plan{})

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

// A learner gains on its leader at the throttle's rate, even if the partition receives more.
func TestLearnerCatchesUpAtThrottleRate(t *testing.T) {
	const rate, size, backlog = 200_000, 10_000, 100
	for _, perTick := range []int{0, 6} { // three times the rate
		m := newMover(t, 1, func(c *cluster) {
			c.throttle = func(uint32) catchup.Throttle { return catchup.Throttle{Rate: rate} }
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
