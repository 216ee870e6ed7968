package dedupe

import "github.com/oncemq/oncemq/internal/kafka/batch"

// Outcome says what to do with a batch. The zero value is invalid, so an unset Decision never means
// Append.
type Outcome uint8

// The outcomes, with the response that the producer gets.
const (
	// Append: the batch is new and in sequence. Store it.
	Append Outcome = iota + 1
	// Duplicate: the batch is already stored. Store nothing, and respond with the original offset
	// or, if that is not known, with DUPLICATE_SEQUENCE_NUMBER (46).
	Duplicate
	// Fenced: a newer epoch has replaced the producer (INVALID_PRODUCER_EPOCH, 47).
	Fenced
	// OutOfOrder: an earlier batch is missing, or this one is too old to recognize
	// (OUT_OF_ORDER_SEQUENCE_NUMBER, 45).
	OutOfOrder
)

var outcomeNames = [...]string{
	0: "none", Append: "Append", Duplicate: "Duplicate", Fenced: "Fenced", OutOfOrder: "OutOfOrder",
}

// String returns the outcome's name.
func (v Outcome) String() string { return outcomeNames[v] }

// Reason explains an Outcome. Each reason belongs to exactly one outcome.
type Reason uint8

// The reasons, each with its outcome.
const (
	// NoProducer (Append): the batch has no producer ID, so nothing is checked or recorded.
	NoProducer Reason = iota
	// UnknownProducer (Append): the partition has no state for the producer, and the batch starts
	// at sequence 0.
	UnknownProducer
	// UnknownProducerMaybeExpired (Append): the partition has no state for the producer and the
	// batch does not start at 0, but the state may have expired. The batch could be an undetectable
	// retry.
	UnknownProducerMaybeExpired
	// NextInSequence (Append): the batch starts at the expected sequence.
	NextInSequence
	// NewEpoch (Append): the batch has a newer epoch and starts at sequence 0.
	NewEpoch
	// InWindow (Duplicate): the first and last sequence match one of the last five batches of this
	// epoch, in the table or in a saved ProducerState.
	InWindow
	// OldEpoch (Fenced): the epoch is older than the producer's current epoch.
	OldEpoch
	// SequenceGap (OutOfOrder): the batch starts after the expected sequence, so earlier records
	// are missing.
	SequenceGap
	// Stale (OutOfOrder): the batch starts before the expected sequence and matches no batch in the
	// window. It is too old, or has other boundaries than the stored batches.
	Stale
	// EpochNotFromZero (OutOfOrder): a newer epoch must start at sequence 0.
	EpochNotFromZero
	// UnknownProducerNotFromZero (OutOfOrder): a producer that never wrote to this partition must
	// start at sequence 0.
	UnknownProducerNotFromZero
	// BeforeLeaderChange (Duplicate): the batch is older than the window, and all its sequences were
	// stored before the producer's first write under its newest leader. Its offset is not known.
	BeforeLeaderChange
)

var reasonNames = [...]string{
	NoProducer:                  "NoProducer",
	UnknownProducer:             "UnknownProducer",
	UnknownProducerMaybeExpired: "UnknownProducerMaybeExpired",
	NextInSequence:              "NextInSequence",
	NewEpoch:                    "NewEpoch",
	InWindow:                    "InWindow",
	OldEpoch:                    "OldEpoch",
	SequenceGap:                 "Gap",
	Stale:                       "Stale",
	EpochNotFromZero:            "EpochNotFromZero",
	UnknownProducerNotFromZero:  "UnknownProducerNotFromZero",
	BeforeLeaderChange:          "BeforeLeaderChange",
}

// String returns the reason's name.
func (r Reason) String() string { return reasonNames[r] }

// NoOffset is the response to a dropped batch whose records' originals are not consecutive. Clients
// add each record's index to it, and every sum must be negative, so it is not -1.
const NoOffset batch.Offset = -1 << 31

// Decision is the result of checking a batch against the producer state.
type Decision struct {
	Outcome Outcome
	Reason  Reason
	// Dropped means that the reason is InWindow, and that the original batch took no offsets because
	// all its records had known idempotency keys. Base is then the original's response, which may be
	// NoOffset, and Last is the last offset before the original's entry.
	Dropped bool
	// Base and Last are the offsets of the original batch's first and last record. Both are -1
	// unless the reason is InWindow.
	Base, Last batch.Offset
	// Expected is the sequence at which a new batch of this producer and epoch must start: 0 for an
	// unknown producer, -1 for an old epoch or a batch without a producer ID.
	Expected batch.Sequence
	// SeenEpoch is the producer's current epoch on this partition, or -1 if it is unknown.
	SeenEpoch batch.Epoch
	// AppendTime is the original batch's log append time in Unix milliseconds. It is 0 unless the
	// reason is InWindow and the original was stored with LogAppendTime.
	AppendTime int64
}

// AddsProducer reports whether recording the batch adds a producer to the table.
func (d Decision) AddsProducer() bool {
	return d.Outcome == Append && (d.Reason == UnknownProducer || d.Reason == UnknownProducerMaybeExpired)
}
