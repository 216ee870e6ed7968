package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file holds the settings, the load, the faults and the end of the seeds with share groups.

// ShareSeeds is the number above which all seeds have share groups. The lower seeds have none, and
// so keep the histories that named tests and planted bugs rely on.
const ShareSeeds = 1_000_000

func (w *world) queueing() bool { return len(w.swarm.ShareGroups) > 0 }

// shareState is what the parts of a seed with share groups have in common.
type shareState struct {
	queues   []*shareQueue
	sessions uint64 // opened so far
	// draining means that the members finish all records of the healed cluster.
	draining bool
	// The ends of the outages of the coordinator and of the dead-letter topic.
	coordinatorDown, lettersFail, lettersHang time.Duration
}

// shareQueue is one share group in one partition.
type shareQueue struct {
	name     string
	spec     *groupSpec
	settings *share.Settings // the same for all partitions
	// current is what the coordinator stores, or nil. Until emptyUntil, no member subscribes.
	current    *shareOffset
	emptyUntil time.Duration

	// ordered replaces that of settings, and switches counts its changes.
	ordered     bool
	switches    int
	pausedUntil time.Duration
}

func (w *world) paused(q *shareQueue) bool { return !w.healed && w.now < q.pausedUntil }

// shares gives a Swarm share groups.
func (d drawer) shares(s *Swarm) {
	s.ShareStoresDelays = d.IntN(8) > 0
	for i := range 1 + d.IntN(2) {
		group := share.Settings{
			LockDuration:  d.span(50*time.Millisecond, 2*time.Second>>d.IntN(4)),
			DeliveryLimit: share.DeliveryCount(2 + d.IntN(3)),
			MaxLocks:      4 << d.IntN(5),
			ReadCommitted: i == 0,
			Ordered:       s.ShareStoresDelays && d.IntN(5) < 3,
		}
		if d.IntN(3) > 0 {
			group.DeadLetterTopic = "dlq.payments"
		} else if group.DeliveryLimit > 2 {
			group.DeliveryLimit = settings.UnlimitedDeliveries // the default without that topic
		}
		if d.IntN(2) == 0 {
			first := d.span(time.Millisecond, 200*time.Millisecond)
			group.Backoff = share.Backoff{First: first, Max: 3 * first, Jitter: 0.2}
		}
		s.ShareGroups = append(s.ShareGroups, group)
	}

	s.ShareMembers = 2 + d.IntN(2)
	s.ShareFaults = d.rate(150)
	s.ResetOffsets = d.maybe(time.Second, 4*time.Second)
	s.DeleteOffsets = d.maybe(2*time.Second, 8*time.Second)
	s.ShareOutage = d.maybe(time.Second, 6*time.Second)
	s.Stale = d.maybe(time.Second, 4*time.Second)
	s.ShareKeys = 2 << d.IntN(5)
	s.ShareHintBytes = []int64{0, 48, 256, 1 << 20}[d.IntN(4)]
	s.ShareUnfinishedBytes = []int64{4 << 10, 1 << 30, 1 << 30}[d.IntN(3)]
	if s.ShareStoresDelays {
		s.SwitchOrder = d.maybe(time.Second, 6*time.Second)
		s.PauseShares = d.maybe(time.Second, 4*time.Second)
		s.AttendHolds = d.span(50*time.Millisecond, time.Second)
	}
	s.Rules = 0 // the members need all partitions

	// The seed is to take not much longer than without share groups.
	d.fewerFaults(s)
	s.Producers = min(s.Producers, 2)
	s.Think = max(s.Think, 40*time.Millisecond)
	s.Safety = min(s.Safety, 12*time.Second)
	s.Lull *= 3
}

// planShares starts the members, and schedules the operator and the faults.
func (w *world) planShares() {
	s, t := w.swarm, &w.shares
	for i, settings := range s.ShareGroups {
		for _, spec := range w.partitions {
			q := &shareQueue{name: fmt.Sprint("workers-", i), spec: spec, settings: &settings, ordered: settings.Ordered}
			t.queues = append(t.queues, q)
			spec.ledger.shares.queues[q.name] = q
			w.startShareMembers(q)
		}
	}

	onOne := func(mean time.Duration, act func(*shareQueue)) {
		w.every(mean, func() { act(t.queues[w.rng.IntN(len(t.queues))]) })
	}
	onOne(s.ResetOffsets, w.resetShareOffset)
	onOne(s.DeleteOffsets, w.deleteShareOffset)
	onOne(s.AttendHolds/time.Duration(len(t.queues)), w.attendHolds)
	onOne(s.SwitchOrder, func(q *shareQueue) {
		q.ordered = s.ShareStoresDelays && !q.ordered
		q.switches++
		w.trace.add(w.now, "g%d: %s is to be ordered: %t", q.spec.group, q.name, q.ordered)
	})
	onOne(s.PauseShares, w.pauseShares)
	onOne(3*s.Safety, func(q *shareQueue) {
		w.trace.add(w.now, "%s no longer has a dead-letter topic", q.name)
		q.settings.DeadLetterTopic = ""
	})

	w.every(time.Second, w.maintainShares)
	w.every(s.Stale, func() { w.victim().loseLease() })
	w.every(s.ShareOutage, func() {
		ends := []*time.Duration{&t.coordinatorDown, &t.lettersFail, &t.lettersHang}
		*ends[w.rng.IntN(len(ends))] = w.now + w.between(0, 2*time.Second)
	})
}

// resetShareOffset replaces a state ID. The members go on, like ones that the group has removed.
func (w *world) resetShareOffset(q *shareQueue) {
	if m := w.leader(q.spec); m != nil {
		high := m.partition.Status().HighWatermark
		back := w.rng.Int64N(int64(high)+1) >> w.rng.IntN(5)
		w.storeShareOffset(q, high+2-batch.Offset(back), high)
	}
}

func (w *world) pauseShares(q *shareQueue) {
	q.pausedUntil = w.now + w.between(0, time.Second)
	w.trace.add(w.now, "g%d: %s is paused until %v", q.spec.group, q.name, q.pausedUntil)
}

func (w *world) deleteShareOffset(q *shareQueue) {
	w.trace.add(w.now, "g%d: the offset of %s is deleted", q.spec.group, q.name)
	q.retire(w.trace.steps)
	q.emptyUntil = w.now + w.between(0, 2*time.Second)
}

// maintainShares runs the leaders' periodic task. Deposed leaders get it too.
func (w *world) maintainShares() {
	for _, spec := range w.partitions {
		for _, id := range spec.nodes {
			if m := w.replica(spec, id); m != nil && !m.process.frozen {
				m.partition.Shares().Maintain()
				m.wake()
			}
		}
	}
}

// loseLease leaves the node unable to confirm its metadata for a while.
func (n *node) loseLease() {
	if w := n.world; !n.stale() {
		n.staleUntil = w.now + w.between(0, time.Second)
		w.trace.add(w.now, "node %d has stale metadata until %v", n.id, n.staleUntil)
	}
}

func (n *node) stale() bool { return !n.world.healed && n.world.now < n.staleUntil }

// drainShares requires that new members finish every record of the healed cluster. Their fetches
// wait for longer than the limit and no periodic task runs, so nothing makes up for a lost wakeup.
func (w *world) drainShares() {
	w.shares.draining = true
	for _, q := range w.shares.queues {
		w.startShareMembers(q)
		w.attendHoldsWhileDraining(q)
	}

	// The backlog can be of any size, so the limit is on the time without progress.
	for _, q := range w.shares.queues {
		l := q.spec.ledger
		for q.checkDrained() != nil && !w.failed() {
			finished := l.shares.finished
			w.await(drillMax, "the last finished record", func() error {
				if l.shares.finished > finished {
					return nil
				}
				return q.checkDrained()
			})
		}
	}

	w.shares.draining = false
	for _, q := range w.shares.queues {
		w.checkShareProgress(q)
	}
}

// checkDrained returns an error until the partition has the coordinator's state ID, and has finished
// all records under it.
func (q *shareQueue) checkDrained() error {
	l := q.spec.ledger
	switch o := l.shares.groups[q.name]; {
	case o == nil || o != q.current:
		return fmt.Errorf("group %d does not have the coordinator's state ID of %s", q.spec.group, q.name)
	case o.start < l.high:
		return fmt.Errorf("group %d: %s has not finished offset %d of %d: %+v", q.spec.group, q.name, o.start, l.high, o.record(o.start))
	}
	return nil
}

// checkShareProgress checks what the leader tells an operator about a drained queue.
func (w *world) checkShareProgress(q *shareQueue) {
	m := w.leader(q.spec)
	if m == nil || w.failed() {
		return
	}

	var all []share.Progress
	var err error
	w.calls.begin(m.process, time.Second, func(ctx context.Context) { all, err = m.partition.Shares().Progress(ctx) }, func() {
		want := share.Progress{Group: q.name, Position: share.Position{ID: q.current.id, Start: q.spec.ledger.high}}
		for _, p := range all {
			if p.Group == q.name && p != want {
				w.fail("group %d: progress = %+v, want %+v", q.spec.group, p, want)
			}
		}
		if err == nil && len(all) != len(w.swarm.ShareGroups) {
			w.fail("group %d: the progress has %d share groups, want %d", q.spec.group, len(all), len(w.swarm.ShareGroups))
		}
	})
}
