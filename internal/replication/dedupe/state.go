package dedupe

import (
	"cmp"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// ProducerState is a copy of one producer's state in a Table.
type ProducerState struct {
	ID       batch.ProducerID
	producer producer
	extras   extras
}

// Epoch returns the epoch of the producer's last batch.
func (r *ProducerState) Epoch() batch.Epoch { return r.producer.epoch }

// Clock returns the log time, in milliseconds, of the clock entry before the last batch.
func (r *ProducerState) Clock() int64 { return r.producer.clock }

// LastSequence returns the sequence of the last stored record.
func (r *ProducerState) LastSequence() batch.Sequence { return r.producer.last[r.producer.n-1] }

// Batches returns the number of batches in the window, 1 to 5.
func (r *ProducerState) Batches() int { return int(r.producer.n) }

// Batch returns the first and last sequence and the base offset of batch i; 0 is the oldest. The
// offset is -1 for a dropped batch.
func (r *ProducerState) Batch(i int) (first, last batch.Sequence, base batch.Offset) {
	if base = r.producer.base[i]; r.producer.isDropped(i) {
		base = -1
	}
	return r.producer.firstOf(i), r.producer.last[i], base
}

// Decide checks a batch of this producer as the table would have when the copy was made.
func (r *ProducerState) Decide(s batch.Identity) (d Decision) {
	r.producer.decide(s, &d)
	if d.Reason == InWindow {
		r.extras.complete(&r.producer, s, &d)
	}
	return d
}

// ProducerStateBelow returns the state of a known producer whose last batch starts below offset.
func (t *Table) ProducerStateBelow(id batch.ProducerID, offset batch.Offset) (ProducerState, bool) {
	if p := t.producers.get(id); p != nil && p.base[p.n-1] < offset {
		return ProducerState{id, *p, t.extrasOf(id)}, true
	}
	return ProducerState{}, false
}

// statesPerCall is roughly how many producers AppendProducerStates copies per call, which takes a
// few hundred microseconds.
const statesPerCall = 4096

// AppendProducerStates appends the next chunk of the table's producers to list. Pass from = 0
// first, then the previous result next, until next is 0. The table may change between calls; a
// producer that is present throughout is returned exactly once.
//
// The result is in hash order. Call SortProducerStates before exposing it, since a client that sees
// the order could choose colliding IDs.
func (t *Table) AppendProducerStates(list []ProducerState, from uint64) (_ []ProducerState, next uint64) {
	to := from + math.MaxUint64/uint64(t.producers.n/statesPerCall+1)
	if to < from {
		to = math.MaxUint64
	}
	t.producers.between(from, to, func(id batch.ProducerID, p *producer) {
		list = append(list, ProducerState{id, *p, t.extrasOf(id)})
	})
	return list, to + 1
}

// SortProducerStates sorts list by producer ID.
func SortProducerStates(list []ProducerState) {
	slices.SortFunc(list, func(a, b ProducerState) int { return cmp.Compare(a.ID, b.ID) })
}
