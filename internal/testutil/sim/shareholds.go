package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file is the operator of ordered groups, who retries and skips their held keys.

// shareResolution is an operator's request for one failure of a head.
type shareResolution struct {
	share.Head
	skip bool
}

// failedHeads returns the heads of the committed state that have one of some statuses, ascending.
func (o *shareOffset) failedHeads(statuses ...uint64) (heads []share.Head) {
	for at := o.start; at < o.next(); at++ {
		if r := o.record(at); r.key != share.NoKey && slices.Contains(statuses, r.status) {
			heads = append(heads, share.Head{Offset: at, Retries: uint32(r.retries)})
		}
	}
	return heads
}

// attendHolds lists a queue's held keys at a likely leader, and resolves some. It also asks for heads that
// still await their dead letters.
func (w *world) attendHolds(q *shareQueue) {
	o := q.spec.ledger.shares.groups[q.name]
	if o == nil || !w.shares.draining && (w.resting || w.lulled()) {
		return
	}
	heads := o.failedHeads(statusHeld)
	if !w.healed {
		heads = o.failedHeads(statusHeld, statusRejected, statusExhausted)
	}
	if len(heads) == 0 {
		return
	}

	w.checkHolds(q)
	for _, skip := range []bool{false, true} {
		chosen := slices.DeleteFunc(slices.Clone(heads), func(h share.Head) bool {
			if w.healed {
				return skip != (h.Retries > 0 || h.Offset%2 == 0)
			}
			return w.chance(600)
		})
		if len(chosen) == 0 {
			continue
		}

		// A request may come again, or only now, after its head has been retried and has failed anew.
		if chosen[0].Retries > 0 && w.fault(500) {
			chosen[0].Retries--
		}
		r := share.Resolution{Group: q.name, ID: o.id, Heads: chosen[:min(len(chosen), share.HoldsMax)], Skip: skip}
		w.after(w.between(0, w.swarm.Latency), func() { w.resolve(o, r) })
		if w.fault(300) {
			w.after(w.lateness(), func() { w.resolve(o, r) })
		}
	}
}

// attendHoldsWhileDraining calls a leader only about keys that are held, so it makes up for no lost wakeup.
func (w *world) attendHoldsWhileDraining(q *shareQueue) {
	if w.shares.draining {
		w.attendHolds(q)
		w.after(tickTime, func() { w.attendHoldsWhileDraining(q) })
	}
}

// isCurrent reports whether a replica runs, and has applied all that is committed.
func (m *member) isCurrent() bool {
	return !m.closed && m.process.node.process == m.process && m.log.AppliedIndex() == m.spec.ledger.last()
}

// checkHolds compares the leader's list of held keys with the model.
func (w *world) checkHolds(q *shareQueue) {
	m := w.leader(q.spec)
	if m == nil {
		return
	}

	var page share.Holds
	var err error
	began := q.spec.ledger.last()
	list := func(ctx context.Context) { page, err = m.partition.Shares().Holds(ctx, q.name, 0, share.HoldsMax) }

	w.calls.begin(m.process, time.Second, list, func() {
		o := q.spec.ledger.shares.groups[q.name]
		if err != nil || o == nil || !m.isCurrent() || began != q.spec.ledger.last() {
			return
		}

		isHead := func(h share.Hold, want share.Head) bool { return h.Head == want }
		if want := o.failedHeads(statusHeld); page.ID != o.id || !slices.EqualFunc(page.Keys, want, isHead) {
			w.fail("group %d: the held keys of %s are %+v, want %+v", q.spec.group, q.name, page, want)
		}
	})
}

func (w *world) resolve(o *shareOffset, r share.Resolution) {
	spec := o.queue.spec
	m := w.route(spec)
	if !m.known() || m.process.frozen || w.closing && !w.shares.draining {
		return
	}

	w.trace.add(w.now, "g%d: node %d is asked to resolve %v of %s, with skip=%t", spec.group, m.process.node.id, r.Heads, r.Group, r.Skip)
	for _, head := range r.Heads {
		o.resolutions[shareResolution{head, r.Skip}] = true
	}

	var results []share.Resolved
	var err error
	w.calls.begin(m.process, 3*time.Second, func(ctx context.Context) { results, err = m.partition.Shares().Resolve(ctx, r) }, func() {
		switch {
		case errors.Is(err, share.ErrNotLeader), errors.Is(err, share.ErrDiskFull), errors.Is(err, context.Canceled):
		case err != nil:
			w.fail("group %d: resolve: %v", spec.group, err)
		case !m.closed && m.process.node.process == m.process:
			check := func(applied raftid.Index) error { return spec.ledger.shares.checkResults(o, r, results, applied) }
			spec.ledger.shares.due = append(spec.ledger.shares.due, dueCheck{m.log.AppliedIndex(), check})
		}
	})
}

// checkResults checks that what a Resolution reports as applied is committed, and is reported once.
func (l *shareLog) checkResults(o *shareOffset, asked share.Resolution, results []share.Resolved, applied raftid.Index) error {
	for i, head := range asked.Heads {
		l.world.countIf(shareResolutionsVoid, results[i] == share.NotHeld)
		if results[i] != share.Applied {
			continue
		}

		r := o.record(head.Offset)
		for r.retries > uint64(head.Retries) {
			r = r.earlier
		}
		if r.resolved == 0 || r.resolved > applied || r.resolutionConfirmed {
			return fmt.Errorf("resolving %+v of %s succeeds, but is not committed or has succeeded before: %+v", head, asked.Group, r)
		}
		r.resolutionConfirmed = true
	}
	return nil
}
