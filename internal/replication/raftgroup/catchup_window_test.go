package raftgroup_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

const (
	roundTrip = 20 * time.Millisecond
	// A small window has windowRounds rounds of about roundBytes.
	windowRounds, roundBytes = 8, 4 << 10
)

func smallWindow() *catchup.Budget {
	return catchup.NewSmallBudget(roundBytes, windowRounds)
}

// roundTripsUntil counts the round trips until so returns true.
func (c *cluster) roundTripsUntil(what string, so func() bool) (count int) {
	c.T.Helper()
	for c.Run(); !so(); count++ {
		if count == 1000 {
			c.T.Fatalf("timed out waiting for: %s", what)
		}
		if c.Advance(roundTrip); count%5 == 4 { // Advance ticks only within 100 ms or more
			c.Tick()
		}
	}
	return count
}

func (n *clusterNode) roundsTo(follower *clusterNode) int {
	return n.budget.SentRounds(uint32(follower.ID))
}

func TestWindowGrowsBackAfterLoss(t *testing.T) {
	k := newLongLink(t)
	lost := false
	k.Lose = func(p steptest.Packet) bool {
		first := !lost && p.CarriesEntriesTo(k.learner.ID)
		lost = lost || first
		return first
	}
	k.roundTripsUntil("the loss", func() bool { return k.l.budget.Stats().Stalls > 0 })
	k.roundTripsUntil("a full window", func() bool { return k.l.roundsTo(k.learner) == windowRounds })
	k.roundTripsUntil("the learner", func() bool { return k.learner.hasAllOf(k.l) })
	k.Advance(time.Second)
}

// longLink is a learner that lacks lackedRounds rounds, and has a whole window of them in flight.
type longLink struct {
	*mover
	l, learner *clusterNode
}

const lackedRounds = 10 * windowRounds

func newLongLink(t *testing.T) *longLink {
	k := &longLink{mover: newMover(t, 3, func(c *cluster) { c.newBudget = smallWindow })}
	k.l, k.learner = k.leader(), k.node(4)
	k.l.storeBatches(lackedRounds, roundBytes)
	k.Delay = roundTrip / 2
	k.want(1, 2, 3, 4)
	k.reconcile()
	k.roundTripsUntil("a full window", func() bool { return k.l.roundsTo(k.learner) == windowRounds })
	return k
}

// finish waits until the learner has caught up, and checks that the leader read at most extra
// rounds twice. It returns the round trips.
func (k *longLink) finish(extra int64) int {
	k.T.Helper()
	count := k.roundTripsUntil("the learner", func() bool {
		if s := k.l.budget.Stats(); k.l.roundsTo(k.learner) > windowRounds || s.Active+s.Waiting > 1 {
			k.T.Fatalf("budget = %+v, want one follower with at most %d rounds", s, windowRounds)
		}
		return k.learner.hasAllOf(k.leader())
	})
	k.Advance(time.Second)
	const overhead = 100 // of a batch
	if s := k.l.budget.Stats(); s.Active > 0 || s.ReadBytes > (lackedRounds+extra)*(roundBytes+overhead) {
		k.T.Errorf("budget = %+v, want no rounds left and at most %d read twice", s, extra)
	}
	return count
}

func TestCatchUpSendsWindowPerRoundTrip(t *testing.T) {
	if got, want := newLongLink(t).finish(0), lackedRounds/windowRounds+1; got > want {
		t.Errorf("took %d round trips, want at most %d", got, want)
	}
}

func TestFaultsWithSeveralRoundsInFlight(t *testing.T) {
	for _, nth := range []int{1, windowRounds / 2, windowRounds} {
		t.Run("lost round", func(t *testing.T) {
			k, seen := newLongLink(t), 0
			k.Lose = func(p steptest.Packet) bool {
				if !p.CarriesEntriesTo(k.learner.ID) {
					return false
				}
				seen++
				return seen == nth
			}
			if got, want := k.finish(windowRounds), lackedRounds/windowRounds+6; got > want {
				t.Errorf("round %d lost: took %d round trips, want at most %d", nth, got, want)
			}
		})
	}
	t.Run("false report of a loss", func(t *testing.T) {
		k := newLongLink(t)
		k.l.p.ReportUnreachable(4)
		k.finish(0)
	})
	t.Run("stalled disk", func(t *testing.T) {
		k := newLongLink(t)
		k.learner.Frozen = true
		k.Advance(100 * time.Millisecond)
		before := k.l.budget.Stats().ReadBytes
		if k.Advance(10 * time.Second); k.l.budget.Stats().ReadBytes != before {
			t.Errorf("%d more bytes read while the claims expired", k.l.budget.Stats().ReadBytes-before)
		}
		k.learner.Frozen = false
		k.finish(0)
	})
	t.Run("power cut", func(t *testing.T) {
		k := newLongLink(t)
		k.learner.CutPower()
		k.Advance(roundTrip)
		k.learner.Start()
		k.finish(windowRounds)
	})
	t.Run("new term", func(t *testing.T) {
		k := newLongLink(t)
		k.l.p.TransferLeadership(steptest.ReplicaOf(2))
		k.roundTripsUntil("the new leader", func() bool { return k.node(2).p.Status().Ready })
		if s := k.l.budget.Stats(); s.Active+s.Waiting > 0 {
			t.Errorf("old leader's budget = %+v, want no claims", s)
		}
		k.finish(0)
	})
	t.Run("learner removed", func(t *testing.T) {
		k := newLongLink(t)
		k.want(1, 2, 3)
		k.roundTripsUntil("the removal", func() bool {
			k.reconcile()
			return len(k.l.p.Membership().Learners) == 0
		})
		if s := k.l.budget.Stats(); s.Active+s.Waiting > 0 || k.learner.hasAllOf(k.l) {
			t.Errorf("budget = %+v, want no claims for a learner that is still behind", s)
		}
	})
}

// newLongTransfer starts an unthrottled transfer of about ten files, of five rounds each.
func newLongTransfer(t *testing.T) (p *prefixMove, bytes int64) {
	p = newPrefixMoveWith(t, 1, func(c *cluster) { c.throttle, c.newBudget = nil, smallWindow })
	p.Delay = roundTrip / 2
	p.want(1, 4)
	p.reconcile()
	p.roundTripsUntil("the first parts", func() bool { return p.sent > 0 })
	return p, p.l.Log.Prefix().Manifest().Bytes()
}

func TestFileTransferSendsWindowPerRoundTrip(t *testing.T) {
	for _, lost := range []int{0, 3, 20} {
		p, bytes := newLongTransfer(t)
		count, seen := p.Lose, 0
		p.Lose = func(k steptest.Packet) bool {
			if count(k); !catchup.IsFilePart(k.Message) {
				return false
			}
			seen++
			return seen == lost
		}
		const window = windowRounds * roundBytes
		wantTrips, wantBytes := int(bytes/window)+1, bytes
		if lost > 0 {
			wantTrips, wantBytes = wantTrips+3, wantBytes+window
		}
		got := p.roundTripsUntil("the install", func() bool { return p.learner.Log.Prefix().Manifest().Bytes() == bytes })
		if got > wantTrips || p.sent > wantBytes || p.snapshots != 1 {
			t.Errorf("part %d lost: sent %d bytes and %d snapshots in %d round trips, want at most %d bytes in %d",
				lost, p.sent, p.snapshots, got, wantBytes, wantTrips)
		}
		p.Delay = 0
		p.complete()
	}
}

func TestUnwrittenFilePartsCountAsBacklog(t *testing.T) {
	p, _ := newLongTransfer(t)
	var held []func()
	step := p.learner.Step
	p.learner.Step = func() bool {
		worked := step()
		held, p.learner.Jobs = append(held, p.learner.Jobs...), nil
		return worked
	}
	p.Advance(5 * time.Second)
	if got := p.learner.Backlog.Held(); got != windowRounds*roundBytes {
		t.Errorf("backlog during a hung write = %d bytes, want the window of %d", got, windowRounds*roundBytes)
	}
	p.learner.Step, p.learner.Jobs, p.Delay = step, held, 0
	backlog := p.learner.Backlog
	if p.reconcileUntil("the promotion", p.reached); backlog.Held() != 0 {
		t.Errorf("backlog after the transfer = %d bytes, want 0", backlog.Held())
	}
}
