package producer

import (
	"encoding/binary"
	"net"
	"slices"
	"sync"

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
	// rejects means that the conflicts in outcomes are rejected. known has the outcomes with which an
	// earlier attempt was rejected, if any.
	rejects bool
	known   wire.Outcomes
}

// recordOutcome is what a response has said about one record.
type recordOutcome struct {
	offset  int64 // the real one
	outcome wire.Outcome
	// rejected means that the record is or may be a conflict, for which its send must fail.
	rejected bool
	// retried means that outcome comes from a rejection, and the accepted attempt has lost its
	// response. That attempt has stored the record if its key had just expired.
	retried bool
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

// take returns the outcome of a record, given the offset that franz-go has reported. described is
// false if the response had no outcomes. The records of a partition must be taken in order.
func (t *outcomeTable) take(reported int64) (r recordOutcome, described bool) {
	if reported < ticketMin {
		return recordOutcome{offset: reported}, false
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	at := slices.IndexFunc(t.batches, func(b describedBatch) bool { return reported < b.ticket+b.records })
	if at < 0 || reported < t.batches[at].ticket {
		return recordOutcome{offset: unknown}, false
	}
	b := t.batches[at]
	index := reported - b.ticket

	if index == b.records-1 {
		t.batches = slices.DeleteFunc(t.batches, func(other describedBatch) bool {
			return other.partition == b.partition && other.ticket <= b.ticket
		})
	}
	return b.outcomeOf(index), true
}

// outcomeOf combines what the acknowledgment and an earlier rejection say about a record.
func (b describedBatch) outcomeOf(index int64) recordOutcome {
	r := recordOutcome{offset: b.offsetOf(index), outcome: b.outcomes.Of(int(index))}
	known := b.known.Of(int(index))

	// A user without READ is told only once which of the dropped records are conflicts.
	if r.outcome == wire.OutcomeDropped && known != wire.OutcomeStored {
		r.outcome = known
	}

	// The response to a retry describes no record.
	r.rejected = b.rejects && r.outcome.MayConflict() || r.outcome == wire.OutcomeUnknown && known.MayConflict()
	if r.rejected && r.outcome == wire.OutcomeUnknown {
		r.outcome = known
		r.retried = true
	}
	return r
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
func withOutcomesRequest(frame []byte, known wire.KnownConflicts) net.Buffers {
	body := frame[wire.LengthSize : len(frame)-1]
	tags := wire.AppendIsolationRequest(nil, known)
	length := binary.BigEndian.AppendUint32(nil, uint32(len(body)+len(tags)))
	return net.Buffers{length, body, tags}
}

// settle sets the offset of an acknowledged record, and what is known of its outcome. It must be
// called in the order of each partition. p.mu must be held.
func (p *Producer) settle(s *send) {
	r, described := s.client.ledger.outcomes.take(s.record.Offset)
	s.record.Offset = r.offset

	// This runs for every record, because it also keeps track of the committed offsets.
	s.duplicate = p.isDuplicate(s)

	switch {
	case !described: // an older broker, or a topic without idempotency keys
		s.conflictUnknown = s.keys != nil || p.options.FindDuplicates
	case r.outcome == wire.OutcomeUnknown:
		s.conflictUnknown = true
	default:
		s.duplicate = r.outcome != wire.OutcomeStored
		s.conflict = r.outcome == wire.OutcomeConflict
		s.conflictUnknown = r.outcome == wire.OutcomeDropped
	}

	if r.rejected {
		s.reject(r)
	}
}
