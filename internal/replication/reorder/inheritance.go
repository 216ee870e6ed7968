package reorder

import (
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// inheritedMax is how many windows are kept, about 100 bytes each: at the bound the oldest goes. As many producers are noted as
// caught up; the windows of others count on.
const maxWindows = 4096

// Inheritance is the windows of producers as earlier leaders have left them.
//
// The Java client has five batches on their way for each connection, not for each partition. It sends A to E to a leader, which
// passes them on and is cut off; it hears of the next leader, and stores F to Z there; then its requests time out, and A comes
// again. A is stored, and the window has long moved on. So a window is put aside when its producer first writes in a term. Every
// replica does that, since yet another one may lead when A comes. The zero value keeps nothing.
type PriorTermWindows struct {
	term     batch.Term
	from     batch.Offset // of the first batch of the term
	until    time.Time
	windows  []dedupe.ProducerState // oldest first
	caughtUp map[batch.ProducerID]struct{}
}

// Begin says that the batches from an offset on are of a term. Only the first call for a term counts.
func (h *PriorTermWindows) BeginTerm(term batch.Term, from batch.Offset, now time.Time) {
	if term != h.term {
		h.Expire(now)
		*h = PriorTermWindows{term: term, from: from, until: now.Add(failoverWindow), windows: h.windows}
	}
}

// Expire gives up all that is kept when the term is so old that nothing comes back from an earlier leader any more.
func (h *PriorTermWindows) Expire(now time.Time) {
	if !now.Before(h.until) {
		*h = PriorTermWindows{term: h.term}
	}
}

// Keep puts the window of a producer aside, if the batch that the table is about to record is its first one in the term.
func (h *PriorTermWindows) Save(table *dedupe.Table, id batch.ProducerID) {
	if h.from == 0 {
		return
	}
	if w, ok := table.ProducerStateBelow(id, h.from); ok {
		if len(h.windows) == maxWindows {
			h.windows = h.windows[1:]
		}
		h.windows = append(h.windows, w)
	}
}

// Forgotten drops the windows of producers that an applied entry forgets: their sequences may name other batches from now on.
func (h *PriorTermWindows) ProducersRemoved(list []dedupe.ExpiredProducer) {
	if len(h.windows) == 0 {
		return
	}
	gone := make(map[batch.ProducerID]bool, len(list))
	for _, f := range list {
		gone[f.ID] = true
	}
	h.windows = slices.DeleteFunc(h.windows, func(w dedupe.ProducerState) bool { return gone[w.ID] })
}

// Judge turns the decision on a stale batch into Duplicate when the batch is in an inherited window; its original is applied then.
// d is that of the head over table, and next the offset behind the head's last batch.
//
// A producer repeats its batches in order. One that has repeated its newest to this leader has caught up: nothing of it lies
// elsewhere, and the window of five is all that counts for it.
func (h *PriorTermWindows) Check(d *dedupe.Decision, s batch.Identity, table *dedupe.Table, next batch.Offset, now time.Time) {
	if d.Outcome == dedupe.Append || h.from == 0 || !now.Before(h.until) {
		return
	}
	switch _, caughtUp := h.caughtUp[s.ID]; {
	case caughtUp:
	case d.Reason == dedupe.Stale:
		// After 2^31 records the sequences may have come round, and name another batch.
		if old, ok := h.find(s, table); ok && next-old.Base <= math.MaxInt32 {
			d.Outcome, d.Reason, d.Base, d.Last = old.Outcome, old.Reason, old.Base, old.Last
		}
	case d.Outcome == dedupe.Duplicate && d.Expected == batch.AddSequence(s.Last, 1) && len(h.caughtUp) < maxWindows:
		if h.caughtUp == nil {
			h.caughtUp = make(map[batch.ProducerID]struct{})
		}
		h.caughtUp[s.ID] = struct{}{}
	}
}

// find looks for the original of a batch, in the newest window first. That one is still in the table while the batches that have
// moved the head's window on are not applied.
func (h *PriorTermWindows) find(s batch.Identity, table *dedupe.Table) (dedupe.Decision, bool) {
	if d := table.Decide(s); d.Outcome == dedupe.Duplicate && d.Base < h.from {
		return d, true
	}
	for i := range slices.Backward(h.windows) {
		if w := &h.windows[i]; w.ID == s.ID {
			if d := w.Decide(s); d.Outcome == dedupe.Duplicate {
				return d, true
			}
		}
	}
	return dedupe.Decision{}, false
}
