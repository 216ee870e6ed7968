package dedupe

import (
	"cmp"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Remembered is a copy of what a table remembers of one producer.
type ProducerState struct {
	ID       batch.ProducerID
	producer producer
}

// Epoch is that of the producer's last batch.
func (r *ProducerState) Epoch() batch.Epoch { return r.producer.epoch }

// Clock is the log time of the clock entry before the last batch, in milliseconds.
func (r *ProducerState) Clock() int64 { return r.producer.clock }

// LastSequence is that of the last record of the last batch.
func (r *ProducerState) LastSequence() batch.Sequence { return r.producer.last[r.producer.n-1] }

// Batches is how many batches are remembered, 1 to 5.
func (r *ProducerState) Batches() int { return int(r.producer.n) }

// Batch is number i of them, the oldest first: the sequences of its first and its last record, and the offset of its first.
func (r *ProducerState) Batch(i int) (first, last batch.Sequence, base batch.Offset) {
	return r.producer.firstOf(i), r.producer.last[i], r.producer.base[i]
}

// Decide judges a batch of this producer as the table would have when the copy was made.
func (r *ProducerState) Decide(s batch.Identity) (d Decision) {
	r.producer.decide(s, &d)
	return d
}

// RememberedBelow returns what the table remembers of a producer, if it knows it and its last batch begins below an offset.
func (t *Table) ProducerStateBelow(id batch.ProducerID, offset batch.Offset) (ProducerState, bool) {
	if p := t.producers.get(id); p != nil && p.base[p.n-1] < offset {
		return ProducerState{id, *p}, true
	}
	return ProducerState{}, false
}

// rememberedAtOnce is about how many producers one call of AppendRemembered copies. It takes some tenths of a millisecond.
const rememberedAtOnce = 4096

// AppendRemembered appends what the table remembers of its producers to list, a part of them a call. from is 0 in the first
// call, and then what the call before has returned as next; 0 again: that were all. The table may change in between: whoever
// is remembered all the time comes exactly once.
//
// The order is that of the hashes. SortRemembered has to put it right before anybody outside sees it, since who knows the
// order can choose ids that collide.
func (t *Table) AppendProducerStates(list []ProducerState, from uint64) (_ []ProducerState, next uint64) {
	to := from + math.MaxUint64/uint64(t.producers.n/rememberedAtOnce+1)
	if to < from {
		to = math.MaxUint64
	}
	t.producers.between(from, to, func(id batch.ProducerID, p *producer) { list = append(list, ProducerState{id, *p}) })
	return list, to + 1
}

// SortRemembered orders a list by id.
func SortProducerStates(list []ProducerState) {
	slices.SortFunc(list, func(a, b ProducerState) int { return cmp.Compare(a.ID, b.ID) })
}
