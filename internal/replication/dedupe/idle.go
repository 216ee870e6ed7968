package dedupe

import (
	"cmp"
	"math"
	"slices"
)

// idleProducer is a producer without pending proposals.
type idleProducer struct {
	clock int64 // log time of its last batch
	ExpiredProducer
}

// compareIdle orders producers by the time of their last batch, then by ID.
func compareIdle(a, b idleProducer) int {
	return cmp.Or(cmp.Compare(a.clock, b.clock), cmp.Compare(a.ID, b.ID))
}

// Idle returns up to min(limit, MaxExpiredPerEntry) producers without pending proposals whose last
// batch has a log time at or before the given one, least recently used first and then by ID. The
// caller owns the result.
//
// Idle scans all producers unless an earlier scan showed that none is old enough, so ask for many
// at once.
func (ps *PendingState) Idle(before int64, limit int) []ExpiredProducer {
	if before < ps.oldest || limit < 1 {
		return nil
	}
	found := ps.scanIdle(before, min(limit, MaxExpiredPerEntry))
	list := make([]ExpiredProducer, len(found))
	for i, f := range found {
		list[i] = f.ExpiredProducer
	}
	return list
}

// OldestClock returns a lower bound on the last-batch log time of the least recently used producer
// without pending proposals. The value is exact as of the last scan; the first call scans, and so
// does any Idle call that could find a producer. It is the table's clock if every producer has
// pending proposals, and math.MaxInt64 if the table is empty.
func (ps *PendingState) OldestClock() int64 {
	if ps.table.Producers() == 0 {
		return math.MaxInt64
	}
	if ps.oldest == math.MinInt64 {
		ps.scanIdle(math.MinInt64, 1)
	}
	return ps.oldest
}

// scanIdle returns the first limit producers, in compareIdle order, that have no pending proposal
// and a last batch at or before the given log time. It updates ps.oldest.
func (ps *PendingState) scanIdle(before int64, limit int) []idleProducer {
	// Producers with pending proposals can be skipped: their last batch follows every applied clock
	// entry.
	ps.oldest = ps.table.clock
	var found []idleProducer
	// producers that sort after it cannot make the limit
	bound := idleProducer{clock: math.MaxInt64}
	m := &ps.table.producers
	for i := range m.slots {
		p, id := &m.slots[i].value, m.slots[i].id
		if m.tags[i] == 0 || ps.overlay.get(id) != nil {
			continue
		}
		ps.oldest = min(ps.oldest, p.clock)
		f := idleProducer{p.clock, ExpiredProducer{ID: id, Epoch: p.epoch, NextSequence: p.next()}}
		if p.clock > before || compareIdle(f, bound) > 0 {
			continue
		}
		if found = append(found, f); len(found) == 2*limit {
			slices.SortFunc(found, compareIdle)
			found = found[:limit]
			bound = found[limit-1]
		}
	}
	slices.SortFunc(found, compareIdle)
	return found[:min(limit, len(found))]
}
