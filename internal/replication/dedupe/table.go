package dedupe

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The versions of the rules in the package comment. A partition's version is stored in its log, so
// that different builds make the same decisions.
const (
	// Rules1 is the version of cluster version 1.
	Rules1 uint16 = 1
	// Rules2 adds the reason BeforeLeaderChange, log append times and dropped batches.
	Rules2 uint16 = 2
	// Rules3 decides like Rules2. From cluster version 4, it lets a partition remember its gaps.
	Rules3 uint16 = 3
	// Rules4 decides like Rules3. From cluster version 6, it lets a window have digests.
	Rules4 uint16 = 4
	// RulesVersion is the newest version.
	RulesVersion = Rules4
)

// SupportsRules reports whether this build implements a rules version.
func SupportsRules(version uint16) bool { return version >= Rules1 && version <= RulesVersion }

// Table is the producer state of one partition. Apart from the arrivals, it depends only on the
// partition's committed entries. It is not safe for concurrent use.
type Table struct {
	rules      uint16
	clock      int64
	watermarks expiryWatermarks
	producers  byID[producer]
	// Both are zero under Rules1.
	leaderStart batch.Offset // of the latest leader change entry
	extras      byID[extras] // of the producers that have any
	// digests is empty below Rules4.
	digests byID[digests] // of the producers that have any
}

// New returns the table of a new partition. It panics unless SupportsRules(rules). Producer IDs in
// blocks below floor count as possibly expired and may start at any sequence.
func New(rules uint16, floor uint32) *Table {
	if !SupportsRules(rules) {
		invariant.Bug("new table with rules version %d, this build supports %d", rules, RulesVersion)
	}
	return &Table{rules: rules, clock: -1, watermarks: expiryWatermarks{floor: floor}}
}

// Rules returns the table's rules version.
func (t *Table) Rules() uint16 { return t.rules }

// SetRules applies a rules entry. The version never decreases: an older one is ignored. For an
// unsupported version it changes nothing and returns an error that wraps ErrUnknownRules.
func (t *Table) SetRules(version uint16) error {
	if !SupportsRules(version) {
		return fmt.Errorf("set rules %d: %w", version, ErrUnknownRules)
	}
	t.rules = max(t.rules, version)
	return nil
}

// SetLeaderStart applies a leader change entry: the batches below offset were stored by earlier
// leaders. A lower offset than before is ignored. So is any offset under Rules1, to which a table
// falls back if its snapshots and its rules entry were discarded.
func (t *Table) SetLeaderStart(offset batch.Offset) {
	if t.rules >= Rules2 {
		t.leaderStart = max(t.leaderStart, offset)
	}
}

// Clock returns the log time of the last clock entry in milliseconds, or -1 before the first.
func (t *Table) Clock() int64 { return t.clock }

// SetClock applies a clock entry. Log time never decreases: an earlier time is ignored.
func (t *Table) SetClock(ms int64) { t.clock = max(t.clock, ms) }

// Producers returns the number of producers in the table.
func (t *Table) Producers() int { return t.producers.n }

// TimedProducers returns the number of producers that have a log append time or a dropped batch in
// their window.
func (t *Table) TimedProducers() int { return t.extras.n }

// Clone returns a deep copy. It only copies memory, so the table's goroutine can continue while
// another one encodes the copy.
func (t *Table) Clone() *Table {
	c := *t
	c.watermarks = t.watermarks.clone()
	c.producers = t.producers.clone()
	c.extras = t.extras.clone()
	c.digests = t.digests.clone()
	return &c
}

// Decide checks a batch against the rules in the package comment. It does not modify the table or
// allocate. s must come from a batch that passed batch.CheckProduce or batch.CheckStored.
func (t *Table) Decide(s batch.Identity) (d Decision) {
	p := t.find(s)
	decide(p, &t.watermarks, s, &d)

	// The response to a retry repeats details that are kept outside the window.
	if d.Reason == InWindow {
		x := t.extrasOf(s.ID)
		x.complete(p, s, &d)
	}
	return d
}

// find returns the state of the batch's producer, or nil if it is unknown or the batch has none.
func (t *Table) find(s batch.Identity) *producer {
	if s.ID < 0 {
		return nil
	}
	checkIdentity(s)
	return t.producers.get(s.ID)
}

// decide writes the decision for a batch to d. p is its producer's state, or nil.
func decide(p *producer, m *expiryWatermarks, s batch.Identity, d *Decision) {
	if p != nil {
		p.decide(s, d)
	} else {
		m.decideUnknown(s, d)
	}
}

// decideUnknown checks a batch whose producer has no state, or that has no producer ID.
func (m *expiryWatermarks) decideUnknown(s batch.Identity, d *Decision) {
	*d = Decision{Outcome: Append, Base: -1, Last: -1, SeenEpoch: -1}

	switch {
	case s.ID < 0:
		d.Reason = NoProducer
		d.Expected = -1
	case s.First == 0:
		d.Reason = UnknownProducer
	case m.covers(s.ID):
		// A producer does not learn that its state has expired, and continues its sequence.
		d.Reason = UnknownProducerMaybeExpired
	default:
		// The producer's first batch is missing, and could never be stored after this one.
		d.Outcome, d.Reason = OutOfOrder, UnknownProducerNotFromZero
	}
}

// Record adds a batch stored at offset base. Its outcome must be Append, and base must be above the
// producer's earlier offsets. A batch without a producer ID is ignored.
//
// appendTime is the log append time in Unix milliseconds, or 0 for none. Rules1 does not keep it.
func (t *Table) Record(s batch.Identity, base batch.Offset, appendTime int64) {
	t.record(s, placement{base: base, extra: appendTime})
}

// RecordDuplicates is Record for a dropped batch: all its records have known idempotency keys, so
// it advances the sequence and takes no offsets. next is the offset of the next batch. A retry gets
// response, which must be NoOffset or below next.
//
// Only Rules2 has such batches, so a table that has lost its rules entry switches to it.
func (t *Table) RecordDuplicates(s batch.Identity, next, response batch.Offset) {
	t.rules = max(t.rules, Rules2)
	t.record(s, droppedBefore(next, response))
}

func (t *Table) record(s batch.Identity, at placement) {
	if s.ID < 0 {
		return
	}

	p := t.find(s)
	mustAppend(p, &t.watermarks, s, at)
	if p == nil {
		p = t.producers.add(s.ID)
	}

	// extendRun needs the window as it was before this batch.
	if t.rules >= Rules2 {
		p.extendRun(s, t.leaderStart, &t.watermarks)
	}
	p.record(s, at, t.clock)

	// Even a batch without an extra value moves those of the earlier batches along.
	if t.rules >= Rules2 && (at.extra != 0 || t.extras.n > 0) {
		x := t.extrasOf(s.ID)
		x.add(p, at.extra)
		t.setExtras(s.ID, x)
	}
	if x := t.digests.get(s.ID); x != nil {
		x.advance(p)
		t.setDigests(s.ID, *x)
	}
}

// mustAppend panics, before any state changes, unless the batch may be placed there. Callers
// decide before they record, so a failure is a bug.
func mustAppend(p *producer, m *expiryWatermarks, s batch.Identity, at placement) {
	var d Decision
	decide(p, m, s, &d)
	if d.Outcome != Append {
		invariant.Bug("record producer %d epoch %d sequences %d to %d: %v, %v",
			s.ID, s.Epoch, s.First, s.Last, d.Outcome, d.Reason)
	}

	if !validBase(at.base, at.dropped) || p != nil && !p.mayFollow(int(p.n)-1, at.base, at.dropped) {
		invariant.Bug("record producer %d epoch %d sequences %d to %d at invalid or used offset %d",
			s.ID, s.Epoch, s.First, s.Last, at.base)
	}
}

// Expire applies an expire or evict entry. It removes a producer and raises its watermark only if
// the ID, epoch and next sequence still match, so a producer that has written since the entry was
// proposed is unaffected.
func (t *Table) Expire(list []ExpiredProducer) {
	for _, f := range list {
		p := t.producers.get(f.ID)
		if p == nil || p.epoch != f.Epoch || p.next() != f.NextSequence {
			continue
		}

		t.producers.remove(f.ID)
		t.setExtras(f.ID, extras{})
		t.setDigests(f.ID, digests{})
		t.watermarks.add(f.ID)
	}
}

// RaiseAllWatermarks applies a raise-watermarks entry, written when part of the log is lost: from
// now on every producer ID counts as possibly expired. Existing producer state is kept.
func (t *Table) RaiseAllWatermarks() { t.watermarks = expiryWatermarks{floor: floorAll} }

// Check returns an error for the first violation of invariants (D1) to (D7).
func (t *Table) Check() error {
	if err := t.watermarks.check(); err != nil {
		return err
	}
	for _, p := range t.producers.ascending() {
		if err := t.check(p.id, p.value); err != nil {
			return err
		}
	}
	return nil
}

// check verifies one producer, also against the table's clock and watermarks, which must be valid.
func (t *Table) check(id batch.ProducerID, p *producer) error {
	if err := p.check(id); err != nil {
		return err
	}

	// A window that is not full still has the first batch since the producer was unknown or began
	// its epoch. Only after an expiry can that start above 0.
	if p.n < windowMax && p.first != 0 && !t.watermarks.covers(id) {
		return fmt.Errorf("check producer %d: starts at sequence %d but no watermark covers it", id, p.first)
	}

	if p.clock < -1 || p.clock > t.clock {
		return fmt.Errorf("check producer %d: clock %d out of range, table clock is %d", id, p.clock, t.clock)
	}
	return p.checkRun(id)
}
