package dedupe

import (
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// windowMax is the number of batches kept per producer. As in Kafka, an idempotent producer has at
// most five requests in flight to one leader. Package reorder handles retries that outlive a
// leader.
const windowMax = 5

// producer is the state of one producer on one partition. Batches are ordered oldest first. Each
// starts where the previous one ends, so only the oldest first sequence is stored and a gap cannot
// be represented. The window is empty (n == 0) only until the first batch is recorded.
type producer struct {
	epoch batch.Epoch
	n     uint8
	first batch.Sequence            // first sequence of the oldest batch
	last  [windowMax]batch.Sequence // last sequence of each batch
	run   run
	base  [windowMax]batch.Offset // base offset of each batch
	clock int64                   // log time of the last batch
}

// next returns the next expected sequence. The window must not be empty.
func (p *producer) next() batch.Sequence { return batch.AddSequence(p.last[p.n-1], 1) }

// firstOf returns the first sequence of batch i.
func (p *producer) firstOf(i int) batch.Sequence {
	if i == 0 {
		return p.first
	}
	return batch.AddSequence(p.last[i-1], 1)
}

// lastOffset returns the offset of the last record of batch i.
func (p *producer) lastOffset(i int) batch.Offset {
	return p.base[i] + batch.Offset(distance(p.firstOf(i), p.last[i]))
}

// distance returns to - from modulo 2^31.
func distance(from, to batch.Sequence) uint32 { return (uint32(to) - uint32(from)) & math.MaxInt32 }

// decide applies rules 1 to 4, 6 and 7 to a producer with a non-empty window. It writes the result to
// d because copying a returned Decision through each call cost more than the rules themselves.
func (p *producer) decide(s batch.Identity, d *Decision) {
	next := p.next()
	*d = Decision{Base: -1, Last: -1, Expected: next, SeenEpoch: p.epoch}
	if s.Epoch != p.epoch {
		switch {
		case s.Epoch < p.epoch:
			d.Outcome, d.Reason, d.Expected = Fenced, OldEpoch, -1
		case s.First == 0:
			d.Outcome, d.Reason, d.Expected = Append, NewEpoch, 0
		default:
			d.Outcome, d.Reason, d.Expected = OutOfOrder, EpochNotFromZero, 0
		}
		return
	}
	for i, last := range p.last[:min(p.n, windowMax)] {
		if last == s.Last && p.firstOf(i) == s.First {
			d.Outcome, d.Reason, d.Base, d.Last = Duplicate, InWindow, p.base[i], p.lastOffset(i)
			return
		}
	}
	switch {
	case s.First == next:
		d.Outcome, d.Reason = Append, NextInSequence
	case distance(next, s.First) <= math.MaxInt32/2:
		d.Outcome, d.Reason = OutOfOrder, Gap
	case p.storedBeforeLeaderChange(s):
		d.Outcome, d.Reason = Duplicate, BeforeLeaderChange
	default:
		d.Outcome, d.Reason = OutOfOrder, Stale
	}
}

// record adds a batch with outcome Append, stored at offset base at log time clock.
func (p *producer) record(s batch.Identity, base batch.Offset, clock int64) {
	if s.Epoch != p.epoch {
		p.n = 0
	}
	if p.n == windowMax {
		p.first = p.firstOf(1)
		copy(p.base[:], p.base[1:])
		copy(p.last[:], p.last[1:])
		p.n--
	}
	if p.n == 0 {
		p.first = s.First
	}
	p.base[p.n], p.last[p.n] = base, s.Last
	p.n++
	p.epoch, p.clock = s.Epoch, clock
}

// check verifies (D1) to (D3). The representation already rules out sequence gaps.
func (p *producer) check(id batch.ProducerID) error {
	if id < 0 || p.epoch < 0 || p.n < 1 || p.n > windowMax || p.first < 0 {
		return fmt.Errorf("check producer %d: epoch %d, %d batches, first sequence %d", id, p.epoch, p.n, p.first)
	}
	for i := range int(p.n) {
		switch {
		case p.last[i] < 0 || distance(p.firstOf(i), p.last[i]) == math.MaxInt32:
			return fmt.Errorf("check producer %d: invalid sequences %d to %d", id, p.firstOf(i), p.last[i])
		case p.base[i] < 0 || p.base[i] > batch.MaxBaseOffset || i > 0 && p.base[i] <= p.lastOffset(i-1):
			return fmt.Errorf("check producer %d: batch %d at offset %d is out of range or overlaps the previous one", id, i, p.base[i])
		}
	}
	return nil
}

// checkIdentity panics if s could not have come from a validated batch.
func checkIdentity(s batch.Identity) {
	if s.Epoch < 0 || s.First < 0 || s.Last < 0 || distance(s.First, s.Last) == math.MaxInt32 {
		invariant.Bug("decide on an unvalidated batch: producer %d epoch %d sequences %d to %d", s.ID, s.Epoch, s.First, s.Last)
	}
}
