package sim

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// This file models the group coordinator and the dead-letter topic of share groups.

// shareHost implements sharequeue.Host. A replica asks for one whenever it starts a
// sharequeue.Leader, so it also identifies the Leader, and with it the lifetime of its locks.
type shareHost struct {
	*host
	world *world
	term  batch.Term
}

// Shares implements partition.Host.
func (h *host) Shares() sharequeue.Host {
	m, w := h.member, h.member.process.node.world
	if !w.queueing() {
		w.fail("node %d group %d serves share groups, but has had no request", m.process.node.id, m.spec.group)
	}

	// A Leader that follows another in the same term also knows the frames in flight, unlike the model.
	leader := &shareHost{host: h, world: w, term: m.raft.Leadership().Term}
	if began := w.timeOfDay(); !w.healed && (m.shareHost == nil || m.shareHost.term != leader.term) {
		w.after(w.between(0, 50*time.Millisecond), func() { leader.checkDelays(began) })
	}

	m.shareHost = leader
	return leader
}

func (h *shareHost) queue(group string) *shareQueue { return h.member.spec.ledger.shares.queues[group] }

// Settings implements sharequeue.Host.
func (h *shareHost) Settings(group string, _ settings.ShareDefaults) share.Settings {
	q := h.queue(group)
	s := *q.settings
	s.Ordered, s.Paused, s.StoresDelays = q.ordered, h.world.paused(q), h.world.swarm.ShareStoresDelays
	return s
}

// Count implements sharequeue.Host.
func (h *shareHost) Count(_ string, outcome share.Outcome, records int64) {
	h.world.counts[shareOutcome(outcome)] += int(records)
}

// Time implements sharequeue.Host.
func (h *shareHost) Time() time.Time { return h.world.timeOfDay() }

func (w *world) timeOfDay() time.Time { return time.Unix(1_700_000_000, 0).Add(w.now) }

// Budget implements sharequeue.Host.
func (h *shareHost) Budget() *sharequeue.Budget {
	p, s := h.member.process, h.world.swarm
	if p.shareBudget == nil {
		p.shareBudget = sharequeue.NewBudget(s.ShareHintBytes, s.ShareUnfinishedBytes)
	}
	return p.shareBudget
}

// checkDelays requires that a leader delays no record whose delay was over when that leader began.
func (h *shareHost) checkDelays(began time.Time) {
	w, m := h.world, h.member
	if m.shareHost != h || !m.isCurrent() || !w.swarm.ShareStoresDelays {
		return
	}

	var all []share.Progress
	asked := m.spec.ledger.last()
	w.calls.begin(m.process, time.Second, func(ctx context.Context) { all, _ = m.partition.Shares().Progress(ctx) }, func() {
		if m.shareHost != h || !m.isCurrent() || asked != m.spec.ledger.last() {
			return
		}

		for _, p := range all {
			running, over := m.spec.ledger.shares.groups[p.Group].delaysAt(began)
			w.countIf(shareDelaysInherited, over > 0)
			if p.Delayed > running {
				w.fail("group %d: a new leader delays %d records of %s, but the delays of all but %d were over", m.spec.group, p.Delayed, p.Group, running)
			}
		}
	})
}

// delaysAt counts the delivered open records whose delay may run after a time, and those whose delay is over.
func (o *shareOffset) delaysAt(t time.Time) (running, over int64) {
	backoff := o.queue.settings.Backoff
	for _, r := range o.records[o.start-o.first:] {
		if r.status != statusOpen || len(r.delivered) == 0 {
			continue
		}

		longest := time.Duration(float64(backoff.After(share.DeliveryCount(len(r.delivered)))) * (1 + backoff.Jitter))
		if r.returned != 0 && t.Sub(time.UnixMilli(int64(r.returned))) > longest {
			over++
		} else {
			running++
		}
	}
	return running, over
}

// Join implements sharequeue.Host.
func (h *shareHost) Join(group string, done func(share.Reported, error)) {
	w, q := h.world, h.queue(group)
	high := h.member.partition.Status().HighWatermark
	proposed := high
	if w.chance(700) {
		proposed = 0
	}

	parked := false
	reply := func(p share.Position, err error) {
		done(share.Reported{Position: p, Parked: parked && err == nil}, err)
	}
	h.callCoordinator(q, reply, func() {
		parked = q.current != nil && q.current.parked
		if q.current == nil && (w.healed || w.now >= q.emptyUntil) {
			w.storeShareOffset(q, proposed, high)
		}
	})
}

// Report implements sharequeue.Host.
func (h *shareHost) Report(group string, p share.Position, done func(share.Position, error)) {
	h.report(group, p, false, func(p share.Position, _ bool, err error) { done(p, err) })
}

// Park implements sharequeue.Host. The members go on, like ones that the group has removed.
func (h *shareHost) Park(group string, p share.Position, done func(share.Position, bool, error)) {
	h.report(group, p, h.world.chance(970), done)
}

func (h *shareHost) report(group string, p share.Position, park bool, done func(share.Position, bool, error)) {
	q := h.queue(group)
	h.member.checkAfterTurn(func(applied raftid.Index) error { return q.spec.ledger.shares.checkReport(p, applied) })

	parked := false
	h.callCoordinator(q, func(p share.Position, err error) { done(p, parked && err == nil, err) }, func() {
		o := q.current
		if o == nil || o.id != p.ID {
			return
		}

		if !o.parked || p.Start > o.reported {
			o.reported = p.Start
		}
		o.parked = o.parked || park
		parked = park && o.reported == p.Start
	})
}

// crowd lets two groups compete for one place. They often finish all records, and so can give way.
func (s *Swarm) crowd() {
	group := s.ShareGroups[0]
	group.LockDuration = min(group.LockDuration, 100*time.Millisecond)
	group.Backoff = share.Backoff{}

	s.ShareCrowded = true
	s.ShareGroups = []share.Settings{group, group}
	s.ShareFaults /= 4
	s.Producers = 1
	s.Think = max(s.Think, 100*time.Millisecond)
}

// GroupsMax implements sharequeue.Host. In a crowded partition, the groups take turns until the healing.
func (h *shareHost) GroupsMax() int {
	if w := h.world; w.swarm.ShareCrowded && !w.healed {
		return 1
	}
	return share.GroupsPerPartition
}

// LogLimit implements sharequeue.Host.
func (h *shareHost) LogLimit(string, sharedlimit.Event) { h.world.counts[shareGroupsRejected]++ }

// callCoordinator runs serve at the coordinator, and returns the position that it then has. A call
// that fails may still be served, even after its failure.
func (h *shareHost) callCoordinator(q *shareQueue, done func(share.Position, error), serve func()) {
	w := h.world
	fails := w.fault(w.swarm.ShareFaults) || !w.healed && w.now < w.shares.coordinatorDown
	if fails {
		h.After(h.delay(), func() { done(share.Position{}, errCallFailed) })
	}
	if fails && w.chance(500) {
		return
	}

	w.after(h.delay(), func() {
		serve()
		if fails {
			return
		}

		stored, p := q.current, share.Position{}
		if stored != nil {
			p = share.Position{ID: stored.id, Start: stored.reported}
		}
		if w.swarm.ResetOffsets > 0 && w.fault(20) {
			w.resetShareOffset(q)
		}
		h.After(h.delay(), func() {
			w.trace.add(w.now, "g%d: node %d learns that %s is at %x, %d", q.spec.group, h.member.process.node.id, q.name, p.ID[:2], p.Start)
			w.countIf(shareRepliesOutdated, stored != q.current)
			w.countIf(shareRepliesOutlived, h != h.member.shareHost)
			done(p, nil)
		})
	})
}

// delay draws the time that a message takes to or from another partition's leader.
func (h *shareHost) delay() time.Duration {
	w := h.world
	if w.fault(w.swarm.ShareFaults) {
		return w.lateness()
	}
	return w.between(0, w.swarm.Latency)
}

// storeShareOffset has the coordinator draw a state ID. high is a leader's high watermark.
func (w *world) storeShareOffset(q *shareQueue, start, high batch.Offset) {
	log := q.spec.ledger.shares
	o := &shareOffset{
		queue: q, number: len(log.byID) + 1, asked: start, reported: start, highThen: high, switches: q.switches,
		hasDeadLetter: map[share.Head]bool{}, resolutions: map[shareResolution]bool{},
	}
	binary.BigEndian.PutUint64(o.id[:], w.rng.Uint64()|1)
	w.trace.add(w.now, "g%d: %s gets the state ID %x at offset %d", q.spec.group, q.name, o.id[:2], start)

	q.retire(w.trace.steps)
	q.current = o
	log.byID[o.id] = o
}

// retire has the coordinator drop its state ID in an event.
func (q *shareQueue) retire(step int) {
	if q.current != nil {
		q.current.retired = step
		q.current = nil
	}
}

// WriteDeadLetters implements sharequeue.Host. A write that fails has often committed some dead
// letters, and may report fewer than it has committed.
func (h *shareHost) WriteDeadLetters(letters share.DeadLetters, done func(batch.Offset, error)) {
	w, spec := h.world, h.member.spec
	log := spec.ledger.shares
	h.member.checkAfterTurn(func(applied raftid.Index) error { return log.checkLetters(letters, applied) })

	first, next := letters.Records[0].First, letters.Records[len(letters.Records)-1].Next
	delay, committed, written, err := h.delay(), next, next, error(nil)
	hangs := !w.healed && w.now < w.shares.lettersHang
	if hangs || !w.healed && w.now < w.shares.lettersFail || w.fault(w.swarm.ShareFaults) {
		committed = first + batch.Offset(w.rng.Int64N(int64(next-first)+1))
		written = []batch.Offset{0, committed}[w.rng.IntN(2)]
		err = errConflicts
	}
	if hangs {
		delay = w.between(time.Second, 4*time.Second)
	}

	w.trace.add(w.now, "g%d: node %d writes dead letters of %s from %d to %d: %d %v",
		spec.group, h.member.process.node.id, letters.Group, first, next, written, err)
	w.after(delay/2, func() { log.commitLetters(letters, committed) })
	h.After(delay, func() { done(written, err) })
}
