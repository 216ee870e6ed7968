package txn

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Number identifies a transaction. It is random, and clients never see it. A coordinator never
// issues 0.
type Number uint64

// Pair is a producer ID with its epoch.
type Pair struct {
	ID    batch.ProducerID
	Epoch batch.Epoch
}

// NoPair is the Pair of a request without a producer ID.
var NoPair = Pair{ID: -1, Epoch: -1}

// Participant is a partition that a transaction writes to. For offsets, it is a partition of
// __consumer_offsets.
type Participant struct {
	Topic     [16]byte // the topic ID
	Partition int32
}

// Writer is what a request says about the transaction of its records or offsets.
type Writer struct {
	TransactionalID string
	// Add means that a join makes the partition a participant, as from Produce v12 and
	// TxnOffsetCommit v5. Otherwise the client must have added it.
	Add bool
}

// Join asks a coordinator for the ongoing transaction of a producer, on behalf of a participant.
type Join struct {
	Writer
	Pair
	Participant Participant
}

// Ref is the response to a Join. It is all that is needed to ask for the transaction's Outcome.
type Ref struct {
	Number Number
	// Coordinator is the partition of __transaction_state. It is -1, and Number is 0, for a
	// transaction whose beginning was discarded as corrupt.
	Coordinator int32
}

// Open is a transaction for which a participant has no marker yet.
type Open struct {
	Pair
	Ref
	// FirstOffset is at or below the offset of the transaction's first record. It is 0 for pending
	// offsets.
	FirstOffset batch.Offset
}

// Marker tells a participant that a transaction has ended. It has no effect unless the transaction
// with this number is open there, so it may be late or repeated.
type Marker struct {
	ProducerID batch.ProducerID
	Number     Number
	Commit     bool
	// CoordinatorEpoch is the term of the coordinator. It is only stored, for Kafka's tools.
	CoordinatorEpoch batch.Term
}

// Outcome is what a coordinator knows about a transaction number.
type Outcome uint8

// The outcomes. The numbers are sent between nodes.
const (
	// Ongoing means that there is no decision yet.
	Ongoing Outcome = 1
	// Committed and Aborted are committed decisions.
	Committed Outcome = 2
	Aborted   Outcome = 3
	// Unknown means that the transaction has all its markers, or that the coordinator's log has
	// lost it. A participant in which it is still open aborts it.
	Unknown Outcome = 4
)
