package producer

import (
	"encoding/binary"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// ticketMin is the first ticket. It is far above any real offset.
const ticketMin = 1 << 62

// outcomeTable takes what a broker has said about each record of a batch past franz-go, which drops
// unknown tagged fields. It is safe for concurrent use.
//
// franz-go does not say which response has finished a record, and batches can have equal records. But
// it gives each record the response's base offset plus its index. So conn replaces the base offset by
// a ticket, from a range that no other response has. If the ticket is 2^62+10, the record with the
// offset 2^62+12 is the third of that very batch.
type outcomeTable struct {
	// wanted means that requests ask for outcomes.
	wanted atomic.Bool

	mu     sync.Mutex
	issued int64 // the number of records in all batches so far
	// batches is ordered by ticket. It has the batches whose records are not finished yet, and those
	// whose response franz-go has ignored, until their partition finishes a later batch.
	batches []describedBatch
}

// describedBatch is an acknowledged batch whose response has outcomes.
type describedBatch struct {
	partition partitionID
	ticket    int64
	records   int64
	base      int64 // the real base offset
	hasNew    bool  // some record was stored
	outcomes  wire.Outcomes
}

// add returns the ticket of a batch.
func (t *outcomeTable) add(b describedBatch) (ticket int64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	b.ticket = ticketMin + t.issued
	t.issued += b.records
	t.batches = append(t.batches, b)
	return b.ticket
}

// take returns the real offset and the outcome of a record, given the offset that franz-go has
// reported. described is false if the response had no outcomes. The records of a partition must be taken
// in order.
func (t *outcomeTable) take(reported int64) (offset int64, outcome wire.Outcome, described bool) {
	if reported < ticketMin {
		return reported, wire.OutcomeStored, false
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	at := slices.IndexFunc(t.batches, func(b describedBatch) bool { return reported < b.ticket+b.records })
	if at < 0 || reported < t.batches[at].ticket {
		return unknown, wire.OutcomeStored, false
	}
	b := t.batches[at]
	index := reported - b.ticket

	if index == b.records-1 {
		t.batches = slices.DeleteFunc(t.batches, func(other describedBatch) bool {
			return other.partition == b.partition && other.ticket <= b.ticket
		})
	}
	return b.offsetOf(index), b.outcomes.Of(int(index)), true
}

// offsetOf returns the offset of a record or of its original, which is negative if it is not known.
func (b describedBatch) offsetOf(index int64) int64 {
	if b.base < unknown { // isDuplicate relies on this mark of a batch of duplicates
		return b.base
	}

	// In a batch with new records, a dropped one leaves a gap, which says nothing about its original.
	outcome := b.outcomes.Of(int(index))
	if b.base < 0 || b.hasNew && outcome != wire.OutcomeStored && outcome != wire.OutcomeUnknown {
		return unknown
	}
	return b.base + index
}

// withOutcomesRequest returns the parts of a produce request that asks for outcomes, given a whole
// frame that ends without tagged fields.
func withOutcomesRequest(frame []byte) net.Buffers {
	body := frame[wire.LengthSize : len(frame)-1]
	tags := wire.AppendOutcomesRequest(nil)
	length := binary.BigEndian.AppendUint32(nil, uint32(len(body)+len(tags)))
	return net.Buffers{length, body, tags}
}

// settle sets the offset of an acknowledged record, and what is known of its outcome. It must be
// called in the order of each partition. p.mu must be held.
func (p *Producer) settle(s *send) {
	offset, outcome, described := s.client.ledger.outcomes.take(s.record.Offset)
	s.record.Offset = offset

	// This runs for every record, because it also keeps track of the committed offsets.
	s.duplicate = p.isDuplicate(s)

	switch {
	case !described: // an older broker, or a topic without idempotency keys
		s.conflictUnknown = s.keys != nil || p.options.FindDuplicates
	case outcome == wire.OutcomeUnknown:
		s.conflictUnknown = true
	default:
		s.duplicate = outcome != wire.OutcomeStored
		s.conflict = outcome == wire.OutcomeConflict
		s.conflictUnknown = outcome == wire.OutcomeDropped
	}
}

// rejectedConflict is the record for which dedup.conflict=reject has rejected a batch.
type rejectedConflict struct {
	batch batchKey
	index int // in the batch
	// failed counts the records of the batch that have failed so far.
	failed int
}

// noteConflict records that the record with the given index has caused the rejection of a batch.
func (l *ledger) noteConflict(partition partitionID, b *requestBatch, index int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.attemptsOf(partition).conflict = &rejectedConflict{batch: b.key, index: index}
}

// isRejectedConflict reports whether a record is the one that noteConflict has named. It must be
// called for each record that fails with INVALID_RECORD, in the order of its partition.
func (l *ledger) isRejectedConflict(s *send) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, a := range l.candidates(s.partitionName()) {
		c := a.conflict
		if c == nil || c.failed == 0 && c.batch != s.key {
			continue
		}

		c.failed++
		if c.failed > c.index {
			a.conflict = nil
			return true
		}
	}
	return false
}
