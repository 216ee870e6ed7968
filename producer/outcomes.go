package producer

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// batchResult is the part of a batch from which the result of each record follows.
//
// A conflict fails without the other records. Suppose that the second record of the batch A, B, C is a
// conflict:
//
//  1. The broker rejects the batch, and names B.
//  2. The producer sends the same batch again, before all later ones, and adds that B is known.
//  3. The broker stores A and C, and the producer fails B.
//
// Without idempotence, the broker goes to the third step at once. If the user may learn of no more
// conflicts, the first step names every record with a known key, and all of those fail.
// wire.KeySource.Isolates is the broker's side of this.
type batchResult struct {
	partition *partition
	number    uint64 // counts the producer's batches
	sends     []send

	mayBeStored bool     // some attempt was written and not rejected
	response    response // the latest one
	// conflicts has the outcomes with which the batch was last rejected for its conflicts.
	conflicts wire.Outcomes
	// failure, if not nil, is why all records of the batch have failed. It is never sent again.
	failure error
}

// send is what a batch keeps of a record besides its bytes.
type send struct {
	recipient
	view      *keyView // nil unless the settings of a topic with idempotency keys are known
	hasKey    bool     // the last header is Record.IdempotencyKey
	mayDrop   bool     // the topic is expected to find an idempotency key in the record
	pinned    bool     // Record.Partition was set
	duplicate bool     // the offset proves that the record was dropped
}

// errUncompared is the cause for a record that may be a rejected conflict.
var errUncompared = errors.New("the topic has this idempotency key, but does not say whether with the same record key " +
	"and value: this user has sent too many conflicts without READ on the topic")

// conflictError makes the broker's error match ErrConflict too.
type conflictError struct{ error }

func (e conflictError) Unwrap() []error { return []error{ErrConflict, e.error} }

// resultOf returns the result of record i of a finished batch. The error is nil or a *SendError.
func (b *batchResult) resultOf(i int) (Receipt, error) {
	if b.failure != nil {
		return b.failureOf(i)
	}

	name := b.partition.topic.name
	s := &b.sends[i]
	receipt := Receipt{Metadata: Metadata{Topic: name, Partition: b.partition.index, Offset: max(b.offsetOf(i), unknown), Duplicate: s.duplicate}}
	if b.response.outcomes == nil && b.conflicts == nil { // an older broker, or a topic without idempotency keys
		receipt.ConflictUnknown = s.mayDrop
		return receipt, nil
	}

	outcome, rejected, retried := b.outcomeOf(i)
	receipt.ConflictUnknown = outcome == wire.OutcomeUnknown || outcome == wire.OutcomeDropped
	receipt.Conflict = outcome == wire.OutcomeConflict
	if outcome != wire.OutcomeUnknown {
		receipt.Duplicate = outcome != wire.OutcomeStored
	}
	if !rejected {
		return receipt, nil
	}

	receipt.Offset = unknown
	if receipt.Conflict {
		return receipt, newSendError(name, retried, conflictError{withReason(kerr.InvalidRecord, wire.MsgKeyConflict)})
	}
	return receipt, newSendError(name, true, errUncompared)
}

// failureOf is resultOf for a batch that has failed.
func (b *batchResult) failureOf(i int) (Receipt, error) {
	receipt := noReceipt(b.partition.topic.name)
	cause := b.failure

	if r := b.response; r.conflict != nil && *r.conflict == i && errors.Is(cause, r.err) {
		receipt.Conflict = true
		cause = conflictError{cause}
	}
	return receipt, newSendError(receipt.Topic, b.mayBeStored, cause)
}

// outcomeOf combines what the acknowledgment and an earlier rejection say about record i.
//
// rejected means that the record is or may be a conflict, for which its send must fail. retried means
// that outcome comes from a rejection, and the accepted attempt has lost its response. That attempt has
// stored the record if its key had just expired.
func (b *batchResult) outcomeOf(i int) (outcome wire.Outcome, rejected, retried bool) {
	known := b.conflicts.Of(i)

	// The response to a retry describes no record. If it is too late to get an offset, it has no
	// outcomes at all.
	outcome = b.response.outcomes.Of(i)
	if outcome == wire.OutcomeUnknown || b.response.outcomes == nil {
		if known.MayConflict() {
			return known, true, true
		}
		return wire.OutcomeUnknown, false, false
	}

	// A user without READ is told only once which of the dropped records are conflicts.
	if outcome == wire.OutcomeDropped && known != wire.OutcomeStored {
		outcome = known
	}
	return outcome, b.response.rejectsConflicts && outcome.MayConflict(), false
}

// offsetOf returns the offset of record i or of its original, which is negative if it is not known.
func (b *batchResult) offsetOf(i int) int64 {
	r := &b.response
	if r.base < 0 {
		return r.base
	}

	// In a batch with new records, a dropped one leaves a gap, which says nothing about its original.
	if outcome := r.outcomes.Of(i); r.hasNew && outcome != wire.OutcomeStored && outcome != wire.OutcomeUnknown {
		return unknown
	}
	return r.base + int64(i)
}

// markDuplicates finds the records of a stored batch whose offsets prove that they were not stored
// again. It must be called in the order of each partition.
func (b *recordBatch) markDuplicates(now time.Time) {
	for i := range b.sends {
		s := &b.sends[i]
		offset := b.offsetOf(i)

		// A batch of only duplicates has the base offset -2^31.
		if offset < 0 || !s.view.describes(b.partition, now) {
			s.duplicate = offset < unknown
			continue
		}

		end := &s.view.ends[b.partition.index]
		s.duplicate = offset < *end
		if b.id != noProducerID { // which keeps later records behind this one
			*end = max(*end, offset+1)
		}
	}
}
