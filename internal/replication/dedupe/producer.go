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
	// dropped has bit i set if batch i took no offsets. Its base is then the last offset before it.
	dropped uint8
	first   batch.Sequence            // first sequence of the oldest batch
	last    [windowMax]batch.Sequence // last sequence of each batch
	run     run
	arrival uint32                  // milliseconds from clock to the last batch; see arrival.go
	base    [windowMax]batch.Offset // base offset of each batch
	clock   int64                   // log time of the clock entry before the last batch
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

// isDropped reports whether batch i took no offsets.
func (p *producer) isDropped(i int) bool { return p.dropped>>i&1 != 0 }

// lastOffset returns the last offset of the log up to and including batch i.
func (p *producer) lastOffset(i int) batch.Offset {
	if p.isDropped(i) {
		return p.base[i]
	}
	return p.base[i] + batch.Offset(distance(p.firstOf(i), p.last[i]))
}

// validBase reports whether a batch may have the given base. With dedup.scope=topic, a partition can
// drop a batch before it has stored any.
func validBase(base batch.Offset, dropped bool) bool {
	return base >= 0 && base <= batch.MaxBaseOffset || dropped && base == -1
}

// mayFollow reports whether a batch with the given base can come after batch i.
func (p *producer) mayFollow(i int, base batch.Offset, dropped bool) bool {
	return base > p.lastOffset(i) || dropped && base == p.lastOffset(i)
}

// distance returns to - from modulo 2^31.
func distance(from, to batch.Sequence) uint32 { return (uint32(to) - uint32(from)) & math.MaxInt32 }

// decide checks a batch of a known producer, whose window is not empty. It writes the result to d
// because copying a returned Decision through each call cost more than the rules themselves.
func (p *producer) decide(s batch.Identity, d *Decision) {
	next := p.next()
	*d = Decision{Base: -1, Last: -1, Expected: next, SeenEpoch: p.epoch}

	// Each epoch counts its sequences from 0, so the window says nothing about another epoch.
	if s.Epoch != p.epoch {
		switch {
		case s.Epoch < p.epoch:
			d.Outcome, d.Reason = Fenced, OldEpoch
			d.Expected = -1
		case s.First == 0:
			d.Outcome, d.Reason = Append, NewEpoch
			d.Expected = 0
		default:
			d.Outcome, d.Reason = OutOfOrder, EpochNotFromZero
			d.Expected = 0
		}
		return
	}

	// A retry matches a remembered batch at both ends. A batch that shares only its first sequence
	// may have new records, which would be lost if it were acknowledged.
	for i, last := range p.last[:min(p.n, windowMax)] {
		if last == s.Last && p.firstOf(i) == s.First {
			d.Outcome, d.Reason = Duplicate, InWindow
			d.Base = p.base[i]
			d.Last = p.lastOffset(i)
			d.Dropped = p.isDropped(i)
			return
		}
	}

	switch {
	case s.First == next:
		d.Outcome, d.Reason = Append, NextInSequence
	case distance(next, s.First) <= math.MaxInt32/2:
		// Sequences wrap, so half of them count as ahead of next, and the others as behind it.
		d.Outcome, d.Reason = OutOfOrder, SequenceGap
	case p.storedBeforeLeaderChange(s):
		// While the batch waited at a deposed leader, later ones pushed it out of the window.
		d.Outcome, d.Reason = Duplicate, BeforeLeaderChange
	default:
		d.Outcome, d.Reason = OutOfOrder, Stale
	}
}

// placement says where the log has a batch, and what else its retry is told.
type placement struct {
	base    batch.Offset // for a dropped batch, the last offset before it
	dropped bool
	extra   int64 // see extras
}

// droppedBefore returns the placement of a dropped batch whose entry precedes the offset next.
//
// The entry and a leader change may lie at the same offset, in either order. With the offset before
// it, the batch counts as older, which at worst gives more stored batches the reason
// BeforeLeaderChange.
func droppedBefore(next, response batch.Offset) placement {
	if response >= next || response < 0 && response != NoOffset {
		invariant.Bug("record a dropped batch before offset %d with the response %d", next, response)
	}
	return placement{base: next - 1, dropped: true, extra: int64(response)}
}

// record adds a batch with outcome Append at log time clock.
func (p *producer) record(s batch.Identity, at placement, clock int64) {
	// A new epoch starts with an empty window, and a full window forgets its oldest batch.
	if s.Epoch != p.epoch {
		p.n = 0
		p.dropped = 0
	}
	if p.n == windowMax {
		p.first = p.firstOf(1)
		copy(p.base[:], p.base[1:])
		copy(p.last[:], p.last[1:])
		p.dropped >>= 1
		p.n--
	}

	if p.n == 0 {
		p.first = s.First
	}
	p.base[p.n] = at.base
	p.last[p.n] = s.Last
	if at.dropped {
		p.dropped |= 1 << p.n
	}
	p.n++

	p.epoch = s.Epoch
	p.clock = clock
}

// check verifies that the window has 1 to 5 batches, with valid sequences and ascending offsets.
// The representation already rules out sequence gaps.
func (p *producer) check(id batch.ProducerID) error {
	if id < 0 || p.epoch < 0 || p.n < 1 || p.n > windowMax || p.first < 0 {
		return fmt.Errorf("check producer %d: epoch %d, %d batches, first sequence %d", id, p.epoch, p.n, p.first)
	}

	for i := range int(p.n) {
		switch {
		case p.last[i] < 0 || distance(p.firstOf(i), p.last[i]) == math.MaxInt32:
			return fmt.Errorf("check producer %d: invalid sequences %d to %d", id, p.firstOf(i), p.last[i])
		case !validBase(p.base[i], p.isDropped(i)) || i > 0 && !p.mayFollow(i-1, p.base[i], p.isDropped(i)):
			return fmt.Errorf("check producer %d: batch %d at offset %d is out of range or overlaps the previous one",
				id, i, p.base[i])
		}
	}
	return nil
}

// checkIdentity panics if s could not have come from a validated batch.
func checkIdentity(s batch.Identity) {
	if s.Epoch < 0 || s.First < 0 || s.Last < 0 || distance(s.First, s.Last) == math.MaxInt32 {
		invariant.Bug("decide on an unvalidated batch: producer %d epoch %d sequences %d to %d",
			s.ID, s.Epoch, s.First, s.Last)
	}
}

// runMax is half of the sequence space. A sequence further back cannot be told from one ahead.
const runMax = 1 << 30

// run describes the consecutive sequences that a producer has stored in its epoch since the
// partition last had no state for it. Both fields count records back from the next expected
// sequence and stop at runMax, so they stay valid however often the sequence wraps. Both are 0
// until the producer writes under Rules2.
type run struct {
	length uint32 // records since the run began
	recent uint32 // records since the producer's first write under its newest leader
}

// windowRecords returns the number of records in the window, at most runMax.
func (p *producer) windowRecords() uint32 {
	records := uint64(0)
	for i := range int(p.n) {
		records += uint64(distance(p.firstOf(i), p.last[i])) + 1
	}
	return uint32(min(records, runMax))
}

// storedBeforeLeaderChange reports whether all sequences of s are in the run, before the producer's
// first write under its newest leader, and older than the window.
func (p *producer) storedBeforeLeaderChange(s batch.Identity) bool {
	// Like the fields of a run, these count back from the next sequence: larger means older.
	first := distance(s.First, p.next())
	last := distance(s.Last, p.next())
	return first <= p.run.length && last <= first && last > max(p.run.recent, p.windowRecords())
}

// extendRun adds a batch that is about to be recorded. leaderStart is the offset of the latest
// leader change.
func (p *producer) extendRun(s batch.Identity, leaderStart batch.Offset, m *expiryWatermarks) {
	if p.n == 0 || s.Epoch != p.epoch {
		p.run = run{}
	} else {
		if p.run.length == 0 {
			// Rules1 kept no run. It includes the window, and began at 0 unless the producer may
			// have expired.
			known := p.windowRecords()
			if !m.covers(s.ID) {
				known = max(known, min(uint32(p.next()), runMax))
			}
			p.run = run{length: known, recent: known}
		}

		// If the previous batch is from before the leader change, this is the producer's first
		// write under its newest leader.
		if p.base[p.n-1] < leaderStart {
			p.run.recent = 0
		}
	}

	records := distance(s.First, s.Last) + 1
	p.run = run{length: min(p.run.length+records, runMax), recent: min(p.run.recent+records, runMax)}
}

// checkRun verifies that the run is zero, or else covers the window and has its fields in range.
func (p *producer) checkRun(id batch.ProducerID) error {
	r := p.run
	if r != (run{}) && (r.recent < 1 || r.recent > r.length || r.length > runMax || r.length < p.windowRecords()) {
		return fmt.Errorf("check producer %d: invalid run of %d records, %d under the newest leader",
			id, r.length, r.recent)
	}
	return nil
}

// extras holds one more value for the response to each batch of a producer's window, newest batch
// first. It is the base offset to report for a dropped batch, and else the log append time in Unix
// milliseconds or 0. A Table keeps extras apart from its producers, so that only topics with
// LogAppendTime or idempotency keys spend the memory.
type extras [windowMax]int64

// add records the value of the batch that p has just recorded.
func (x *extras) add(p *producer, value int64) {
	copy(x[1:], x[:])
	x[0] = value
	clear(x[p.n:])
}

// of returns the value of batch i of p's window; 0 is the oldest.
func (x *extras) of(p *producer, i int) int64 { return x[int(p.n)-1-i] }

// complete adds the value to d, which has found the batch s in p's window.
func (x *extras) complete(p *producer, s batch.Identity, d *Decision) {
	i := 0
	for p.last[i] != s.Last || p.firstOf(i) != s.First {
		i++
	}

	if d.Dropped {
		d.Base = batch.Offset(x.of(p, i))
	} else {
		d.AppendTime = x.of(p, i)
	}
}

// valid reports whether all times and responses are in range.
func (x *extras) valid(p *producer) bool {
	for i := range int(p.n) {
		v := x.of(p, i)
		if p.isDropped(i) && v == int64(NoOffset) {
			continue
		}
		if v < 0 || p.isDropped(i) && v > int64(p.base[i]) {
			return false
		}
	}
	return true
}

func (t *Table) extrasOf(id batch.ProducerID) extras {
	if x := t.extras.get(id); x != nil {
		return *x
	}
	return extras{}
}

func (t *Table) setExtras(id batch.ProducerID, x extras) { setSparse(&t.extras, id, x) }

// setSparse sets the value for id in a map that holds no zero values.
func setSparse[T comparable](m *byID[T], id batch.ProducerID, value T) {
	var zero T
	switch kept, none := m.get(id), value == zero; {
	case kept == nil && none:
	case kept == nil:
		*m.add(id) = value
	case none:
		m.remove(id)
	default:
		*kept = value
	}
}
