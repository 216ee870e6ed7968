package reorder

import (
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// maxWindows limits the saved windows, about 100 bytes each; the oldest is dropped first. It also
// limits the producers marked as caught up; the windows of the others stay in effect.
const maxWindows = 4096

// PriorTermWindows keeps the producers' deduplication windows as earlier leaders left them.
//
// The Java client limits batches in flight per connection, not per partition. It sends A to E to a
// leader, which replicates them and is then partitioned. The client stores F to Z on the next
// leader before its first requests time out, and retries A, which has long left the window. A
// window is therefore saved when its producer first writes in a term. Every replica does so,
// because yet another one may lead when A arrives. The zero value saves nothing.
type PriorTermWindows struct {
	term     batch.Term
	from     batch.Offset // offset of the term's first batch
	until    time.Time
	windows  []dedupe.ProducerState // oldest first
	caughtUp map[batch.ProducerID]struct{}
	// savedDropped holds the producers for which this term has saved a window that ends with a
	// dropped batch. Until the term has an offset, such batches look like those of an earlier term.
	savedDropped map[batch.ProducerID]struct{}
}

// BeginTerm records that the batches from offset from on belong to term. Only the first call for a
// term counts.
func (h *PriorTermWindows) BeginTerm(term batch.Term, from batch.Offset, now time.Time) {
	if term != h.term {
		h.Expire(now)
		*h = PriorTermWindows{term: term, from: from, until: now.Add(failoverWindow), windows: h.windows}
	}
}

// Expire drops all windows once the term is too old for retries from an earlier leader.
func (h *PriorTermWindows) Expire(now time.Time) {
	if !now.Before(h.until) {
		*h = PriorTermWindows{term: h.term}
	}
}

// Save saves the producer's window if the batch that table is about to record is its first in the
// term.
func (h *PriorTermWindows) Save(table *dedupe.Table, id batch.ProducerID) {
	if h.until.IsZero() {
		return
	}
	w, ok := table.ProducerStateBelow(id, h.from)
	if !ok {
		return
	}

	// A window that ends with a dropped batch is saved only once in a term; see savedDropped.
	if _, _, base := w.Batch(w.Batches() - 1); base < 0 {
		if _, again := h.savedDropped[id]; again || len(h.savedDropped) == maxWindows {
			return
		}
		if h.savedDropped == nil {
			h.savedDropped = make(map[batch.ProducerID]struct{})
		}
		h.savedDropped[id] = struct{}{}
	}

	if len(h.windows) == maxWindows {
		h.windows = h.windows[1:]
	}
	h.windows = append(h.windows, w)
}

// ProducersRemoved drops the windows of expired or evicted producers, whose sequences may be
// reused.
func (h *PriorTermWindows) ProducersRemoved(list []dedupe.ExpiredProducer) {
	if len(h.windows) == 0 {
		return
	}
	removed := make(map[batch.ProducerID]bool, len(list))
	for _, f := range list {
		removed[f.ID] = true
	}
	h.windows = slices.DeleteFunc(h.windows, func(w dedupe.ProducerState) bool { return removed[w.ID] })
}

// Check changes d from stale, or from a duplicate without an offset, to a duplicate with its offset
// if s is in a saved window; the original is then applied. d is the decision of the pending state
// over table, and next the offset after its last batch.
//
// Producers retry in order. One that has retried its latest batch on this leader has caught up: it
// has nothing in flight elsewhere, so a stale batch stays stale.
func (h *PriorTermWindows) Check(
	d *dedupe.Decision, s batch.Identity, table *dedupe.Table, next batch.Offset, now time.Time,
) {
	if d.Outcome == dedupe.Append || !now.Before(h.until) {
		return
	}

	switch _, caughtUp := h.caughtUp[s.ID]; {
	case d.Reason == dedupe.BeforeLeaderChange, d.Reason == dedupe.Stale && !caughtUp:
		// After 2^31 records the sequence may have wrapped and name another batch.
		if old, ok := h.find(s, table); ok && next-position(old) <= math.MaxInt32 {
			d.Outcome, d.Reason = old.Outcome, old.Reason
			d.Dropped = old.Dropped
			d.Base = old.Base
			d.Last = old.Last
			d.AppendTime = old.AppendTime
		}
	case d.Reason == dedupe.InWindow && d.Expected == batch.AddSequence(s.Last, 1) && len(h.caughtUp) < maxWindows:
		// The producer has retried its latest batch.
		if h.caughtUp == nil {
			h.caughtUp = make(map[batch.ProducerID]struct{})
		}
		h.caughtUp[s.ID] = struct{}{}
	}
}

// position returns the offset at which the log has the original of a duplicate.
func position(d dedupe.Decision) batch.Offset {
	if d.Dropped {
		return d.Last
	}
	return d.Base
}

// find searches for the original of s, newest window first. The newest is still in table while the
// batches that advanced the pending window are unapplied.
func (h *PriorTermWindows) find(s batch.Identity, table *dedupe.Table) (dedupe.Decision, bool) {
	if d := table.Decide(s); d.Reason == dedupe.InWindow && position(d) < h.from {
		return d, true
	}

	for i := range slices.Backward(h.windows) {
		if w := &h.windows[i]; w.ID == s.ID {
			if d := w.Decide(s); d.Reason == dedupe.InWindow {
				return d, true
			}
		}
	}
	return dedupe.Decision{}, false
}
