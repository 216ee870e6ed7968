package raftgroup_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// sharedBudget is several partitions that node 1 leads with one budget. Node 3 is behind in all of
// them, and the leader's reads do not finish until the test lets them.
type sharedBudget struct {
	budget     *catchup.Budget
	partitions []*cluster
	reads      [][]func() // unfinished, by partition
	hung       []bool
}

func newSharedBudget(t *testing.T, partitions int) *sharedBudget {
	fourRounds := memlimit.Plan{Limit: 512 << 20}
	s := &sharedBudget{budget: catchup.NewBudget(nil, fourRounds), reads: make([][]func(), partitions), hung: make([]bool, partitions)}
	for i := range partitions {
		c := newCluster(t, 210, func(c *cluster) {
			if c.budget = s.budget; i > 0 {
				c.Clock = s.partitions[0].Clock
			}
		})
		s.partitions = append(s.partitions, c)
		l := c.leader()
		c.nodes[2].Kill(true)
		l.p.ReportUnreachable(3)
		l.storeBatches(3, 100)
		c.nodes[2].Start()
		step := l.Step
		s.hung[i], l.Step = true, func() bool {
			worked := step()
			if s.reads[i], l.Jobs = append(s.reads[i], l.Jobs...), nil; !s.hung[i] {
				s.reads[i], l.Jobs = nil, s.reads[i]
			}
			return worked
		}
	}
	t.Cleanup(func() { clear(s.hung) })
	return s
}

// advance ticks all partitions for d.
func (s *sharedBudget) advance(d time.Duration) {
	for ; d > 0; d -= 100 * time.Millisecond {
		s.partitions[0].Clock.Advance(100 * time.Millisecond)
		for _, c := range s.partitions {
			for _, n := range c.nodes {
				if !n.Stopped {
					n.p.Tick()
				}
			}
			c.Run()
		}
	}
}

func (s *sharedBudget) want(t *testing.T, active, waiting int) {
	t.Helper()
	if got := s.budget.Stats(); got.Active != active || got.Waiting != waiting {
		t.Fatalf("budget = %+v, want %d active and %d waiting", got, active, waiting)
	}
}

// Four partitions read at a time. Those whose reads hang keep serving, and lose their turn.
func TestHungCatchUpReadsStopNothingElse(t *testing.T) {
	s := newSharedBudget(t, 6)
	s.advance(time.Second)
	s.want(t, 4, 2)
	s.hung[4], s.hung[5] = false, false
	s.advance(2 * time.Second)
	for i, c := range s.partitions {
		if caughtUp := c.nodes[2].hasAllOf(c.nodes[0]); caughtUp == s.hung[i] {
			t.Errorf("partition %d: caught up = %v, read hangs = %v", i, caughtUp, s.hung[i])
		}
		c.nodes[0].storeBatches(1, 100)
	}
	s.want(t, 0, 0)
}

// A partition that cannot commit without the lagging follower is the next to read.
func TestPartitionThatCannotCommitCatchesUpFirst(t *testing.T) {
	s := newSharedBudget(t, 7)
	s.advance(500 * time.Millisecond)
	last := s.partitions[6]
	last.nodes[1].Kill(true)
	p := last.nodes[0].submit(sequence(0), -1)
	s.advance(200 * time.Millisecond)
	s.want(t, 4, 3)
	s.hung[0], s.hung[6] = false, false
	s.advance(200 * time.Millisecond)
	if !p.ended() || p.ack.Err != nil {
		t.Errorf("batch has ended = %v with %+v, want success", p.ended(), p.ack)
	}
}

// Claims end with their follower's process and with leadership.
func TestCatchUpClaimsAreReleased(t *testing.T) {
	s := newSharedBudget(t, 6)
	s.advance(500 * time.Millisecond)
	s.partitions[5].nodes[2].Kill(true)
	s.advance(100 * time.Millisecond)
	s.want(t, 4, 1)
	for _, c := range s.partitions[:2] {
		c.nodes[0].p.TransferLeadership(steptest.ReplicaOf(2))
	}
	s.advance(200 * time.Millisecond)
	s.want(t, 3, 0)
}

// Followers that get nothing while the leader's reads are slow are not starved by a bad link.
func TestWaitingForCatchUpReadsIsNoReasonToResign(t *testing.T) {
	s := newSharedBudget(t, 6)
	for _, c := range s.partitions {
		l := c.nodes[0]
		c.Lose = func(p steptest.Packet) bool { return p.CarriesEntriesTo(c.nodes[1].ID) }
		l.submit(sequence(0), -1)
		c.Run()
		c.Lose = nil
		l.p.ReportUnreachable(2)
	}
	s.advance(8 * time.Second)
	for i, c := range s.partitions {
		if status := c.nodes[0].p.Status(); !status.Ready || status.HighWatermark != 3 {
			t.Errorf("partition %d: status = %+v, want a leader that waits for its followers", i, status)
		}
	}
}

// With a step of one read, a partition that cannot commit still does not wait for the others.
func TestPartitionThatCannotCommitWaitsForNoStep(t *testing.T) {
	s := newSharedBudget(t, 3)
	s.budget.SetStep(func() int64 { return 1 })
	for range 10 {
		if s.advance(100 * time.Millisecond); s.budget.Stats().Active > 0 {
			break
		}
	}
	s.want(t, 1, 2)

	// The clock does not advance, so the first read keeps the step.
	last := s.partitions[2]
	s.hung[2] = false
	last.nodes[1].Kill(true)
	p := last.nodes[0].submit(sequence(0), -1)
	last.Run()
	if !p.ended() || p.ack.Err != nil {
		t.Errorf("batch has ended = %v with %+v, want success", p.ended(), p.ack)
	}
}

// Steps limit no rate: a follower on a long link catches up with a partition that receives many steps
// in each round trip.
func TestSteppedCatchUpOutrunsProducers(t *testing.T) {
	const size, perRoundTrip = 1000, 20
	c := newCluster(t, 211, func(c *cluster) {
		c.budget = catchup.NewBudget(nil, memlimit.Plan{})
		c.budget.SetStep(func() int64 { return size })
	})
	l := c.leader()
	_, back := c.others(l)
	back.Kill(true)
	l.p.ReportUnreachable(uint32(back.ID))
	l.storeBatches(500, size)

	back.Start()
	c.Delay = roundTrip / 2
	took := c.roundTripsUntil("the follower", func() bool {
		for range perRoundTrip {
			l.submit(batchOf(-1, -1, -1, 1, make([]byte, size)), -1)
		}
		return l.core.Applied() > 500 && back.core.Applied()+3*perRoundTrip >= l.core.Applied()
	})
	if took > 30 {
		t.Errorf("the follower needed %d round trips, want at most 30", took)
	}
}
