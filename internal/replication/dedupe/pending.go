package dedupe

import (
	"cmp"
	"hash/crc32"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// PendingState is the leader's view of the producer state: an applied Table overlaid with the
// leader's pending proposals. It decides like a Table that has applied the whole log.
//
// The overlay holds only the producers that pending proposals name, so its size is limited by how
// much a partition accepts before applying. While an expiry is pending it also holds a copy of the
// watermarks.
//
// A producer enters the overlay as a copy of its table state, each proposal updates the copy, and
// it leaves when its last proposal is applied and the two agree. Until then only the copy is used:
// the table lags and would treat the retry of a proposed batch as new. The copy of an expired
// producer is empty until its next batch.
//
// Raise-watermarks entries are not tracked and must not be proposed while the leader is serving. A
// proposal cannot be undone: if Raft drops one, create a new PendingState and record the remaining
// proposals again in log order.
//
// A PendingState is valid for one term, because it does not see other leaders' proposals. A leader
// discards it on stepping down, and creates one after applying the first entry of its term. With no
// pending proposals it stays correct whatever is applied to the table. It belongs to the Table's
// goroutine.
type PendingState struct {
	table       *Table
	clock       int64
	rules       uint16
	leaderStart batch.Offset
	overlay     byID[pendingProducer]
	// watermarks points to the table's watermarks, or to an updated copy while an expiry is
	// pending.
	watermarks      *expiryWatermarks
	pendingExpiries int // pending expire and evict entries
	producerDelta   int // producer count minus the table's; may be negative
	// oldest is a lower bound on the last-batch log time of producers without pending proposals. It
	// is math.MinInt64 before the first scan.
	oldest int64
}

// pendingProducer is a producer with pending proposals. Its window is empty if it is expired.
type pendingProducer struct {
	producer
	extras     extras
	digests    digests
	pending    uint32 // number of pending proposals, >= 1
	notInTable bool   // the table lacks the producer until its oldest pending batch is applied
}

// NewPendingState returns a PendingState over t with no pending proposals.
func NewPendingState(t *Table) *PendingState {
	return &PendingState{table: t, clock: -1, watermarks: &t.watermarks, oldest: math.MinInt64}
}

// Clock returns the newest proposed or applied log time in milliseconds, or -1 before the first
// clock entry.
func (ps *PendingState) Clock() int64 { return max(ps.clock, ps.table.Clock()) }

// SetClock records a proposed clock entry. As in a Table, an earlier time is ignored.
func (ps *PendingState) SetClock(ms int64) { ps.clock = max(ps.clock, ms) }

// Rules returns the newest proposed or applied rules version.
func (ps *PendingState) Rules() uint16 { return max(ps.rules, ps.table.rules) }

// SetRules records a proposed rules entry with a supported version.
func (ps *PendingState) SetRules(version uint16) { ps.rules = max(ps.rules, version) }

// LeaderStart returns the offset of the newest proposed or applied leader change entry, or 0.
func (ps *PendingState) LeaderStart() batch.Offset { return max(ps.leaderStart, ps.table.leaderStart) }

// SetLeaderStart records a proposed leader change entry; see Table.SetLeaderStart.
func (ps *PendingState) SetLeaderStart(offset batch.Offset) {
	ps.leaderStart = max(ps.leaderStart, offset)
}

// Producers returns the number of producers once all proposals are applied.
func (ps *PendingState) Producers() int { return ps.table.Producers() + ps.producerDelta }

// Decide is like Table.Decide but includes pending proposals. It does not modify state or allocate.
func (ps *PendingState) Decide(s batch.Identity) (d Decision) {
	p := ps.find(s)
	decide(p, ps.watermarks, s, &d)

	// The response to a retry repeats details that are kept outside the window.
	if d.Reason == InWindow {
		x := ps.table.extrasOf(s.ID)
		if pending := ps.overlay.get(s.ID); pending != nil {
			x = pending.extras
		}
		x.complete(p, s, &d)
	}
	return d
}

// find returns the state of the batch's producer, or nil if it is unknown or the batch has none.
func (ps *PendingState) find(s batch.Identity) *producer {
	// The overlay comes first: the table would take the retry of a proposed batch for a new one.
	if p := ps.overlay.get(s.ID); p != nil {
		checkIdentity(s)
		if p.n == 0 { // its expiry is proposed
			return nil
		}
		return &p.producer
	}
	return ps.table.find(s)
}

// Record adds a batch that Raft has accepted as a proposal, to be stored at offset base. Its
// outcome must be Append, and base must be above the producer's earlier offsets. A batch without a
// producer ID is ignored. See Table.Record for appendTime.
func (ps *PendingState) Record(s batch.Identity, base batch.Offset, appendTime int64) {
	ps.record(s, placement{base: base, extra: appendTime})
}

// RecordDuplicates is Record for a dropped batch; see Table.RecordDuplicates.
func (ps *PendingState) RecordDuplicates(s batch.Identity, next, response batch.Offset) {
	ps.SetRules(Rules2)
	ps.record(s, droppedBefore(next, response))
}

func (ps *PendingState) record(s batch.Identity, at placement) {
	if s.ID < 0 {
		return
	}

	known := ps.find(s)
	mustAppend(known, ps.watermarks, s, at)

	p := ps.overlaid(s.ID, known)
	if known == nil {
		p.notInTable = true
		ps.producerDelta++
	}

	// The copy must change exactly as Table.record will change the table.
	rules2 := ps.Rules() >= Rules2
	if rules2 {
		p.extendRun(s, ps.LeaderStart(), ps.watermarks)
	}
	p.record(s, at, ps.Clock())
	if rules2 {
		p.extras.add(&p.producer, at.extra)
	}
	p.digests.advance(&p.producer)

	p.pending++
}

// overlaid returns a producer's place in the overlay. Its first pending proposal copies its state
// there from the table. known is the result of find.
func (ps *PendingState) overlaid(id batch.ProducerID, known *producer) *pendingProducer {
	if p := ps.overlay.get(id); p != nil {
		return p
	}

	p := ps.overlay.add(id)
	if known != nil {
		p.producer = *known
		p.extras = ps.table.extrasOf(id)
		p.digests = ps.table.digestsOf(id)
	}
	return p
}

// Applied must be called after the producer's oldest pending batch is recorded in the table. The
// batch must have been passed to Record. A batch without a producer ID is ignored.
func (ps *PendingState) Applied(s batch.Identity) {
	if s.ID < 0 {
		return
	}

	p := ps.overlay.get(s.ID)
	if p == nil {
		invariant.Bug("applied a batch that was not proposed: producer %d epoch %d sequences %d to %d",
			s.ID, s.Epoch, s.First, s.Last)
	}

	// The table now counts a new producer itself.
	if p.notInTable {
		p.notInTable = false
		ps.producerDelta--
	}
	ps.applied(s.ID, p)
}

// applied counts off one proposal. After the last one the table agrees with the overlay's copy.
func (ps *PendingState) applied(id batch.ProducerID, p *pendingProducer) {
	p.pending--
	if p.pending == 0 {
		ps.overlay.remove(id)
	}
}

// Expire adds a proposed expire or evict entry: it removes the listed producers and raises their
// watermarks. The list must be a subset of a result of Idle, with no proposal for any of its
// producers since that call.
func (ps *PendingState) Expire(list []ExpiredProducer) {
	for i, f := range list {
		p := ps.table.producers.get(f.ID)
		if p == nil || p.epoch != f.Epoch || p.next() != f.NextSequence || ps.overlay.get(f.ID) != nil {
			invariant.Bug("expire a producer that is not idle: producer %d epoch %d next sequence %d, list index %d",
				f.ID, f.Epoch, f.NextSequence, i)
		}
		*ps.overlay.add(f.ID) = pendingProducer{pending: 1} // its empty window hides the table's
	}

	// The table's watermarks must not rise before the entry is applied.
	if ps.pendingExpiries == 0 {
		m := ps.table.watermarks.clone()
		ps.watermarks = &m
	}
	for _, f := range list {
		ps.watermarks.add(f.ID)
	}

	ps.pendingExpiries++
	ps.producerDelta -= len(list)
}

// ExpireApplied must be called with the list of the oldest pending expire or evict entry after that
// entry is applied to the table.
func (ps *PendingState) ExpireApplied(list []ExpiredProducer) {
	for _, f := range list {
		p := ps.overlay.get(f.ID)
		if p == nil {
			invariant.Bug("applied an expiry that was not proposed: producer %d epoch %d next sequence %d",
				f.ID, f.Epoch, f.NextSequence)
		}
		ps.applied(f.ID, p)
	}

	ps.producerDelta += len(list)
	ps.pendingExpiries--
	if ps.pendingExpiries == 0 {
		ps.watermarks = &ps.table.watermarks
	}
}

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
	// entry, or else DigestsApplied lowers the bound.
	ps.oldest = ps.table.clock

	var found []idleProducer
	// producers that sort after it cannot make the limit
	bound := idleProducer{clock: math.MaxInt64}
	m := &ps.table.producers
	for i := range m.slots {
		p := &m.slots[i].value
		id := m.slots[i].id
		if m.tags[i] == 0 || ps.overlay.get(id) != nil {
			continue
		}
		ps.oldest = min(ps.oldest, p.clock)

		f := idleProducer{
			clock:           p.clock,
			ExpiredProducer: ExpiredProducer{ID: id, Epoch: p.epoch, NextSequence: p.next()},
		}
		if p.clock > before || compareIdle(f, bound) > 0 {
			continue
		}

		// Cutting the list back now and then keeps it small, however many producers are idle.
		found = append(found, f)
		if len(found) == 2*limit {
			slices.SortFunc(found, compareIdle)
			found = found[:limit]
			bound = found[limit-1]
		}
	}

	slices.SortFunc(found, compareIdle)
	return found[:min(limit, len(found))]
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum returns a digest of the canonical encoding (see AppendTo): the CRC-32C of the bytes
// before the producer count, plus the CRC-32C of each producer. Summing avoids a sort. It visits
// every producer.
func (t *Table) Checksum() uint64 { return NewPendingState(t).Checksum() }

// Checksum returns the checksum that the table will have once all proposals are applied.
func (ps *PendingState) Checksum() uint64 {
	rules := ps.Rules()
	b := appendHeader(nil, rules, ps.Clock(), ps.LeaderStart(), ps.watermarks)
	sum := uint64(crc32.Checksum(b, castagnoli))

	add := func(id batch.ProducerID, p *producer, x extras, kept digests) {
		b = p.appendTo(b[:0], id, rules, x, kept)
		sum += uint64(crc32.Checksum(b, castagnoli))
	}
	for id, p := range ps.table.producers.all {
		if ps.overlay.get(id) == nil {
			add(id, p, ps.table.extrasOf(id), ps.table.digestsOf(id))
		}
	}
	for id, p := range ps.overlay.all {
		if p.n != 0 {
			add(id, &p.producer, p.extras, p.digests)
		}
	}
	return sum
}
