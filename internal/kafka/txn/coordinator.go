package txn

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Connection numbers a node's client connections from 1, in the order in which it accepts them.
type Connection uint64

// Lookup is a FindCoordinator request for which a node has named a coordinator. The field Located of
// a request is the Term of the last Lookup on its connection, or 0 if that was for another ID.
type Lookup struct {
	TransactionalID string
	// Term is the one in which the named node leads the ID's partition of __transaction_state.
	Term batch.Term
}

// TermFor returns the Located of a request for a transactional ID.
func (l Lookup) TermFor(id string) batch.Term {
	if l.TransactionalID != id {
		return 0
	}
	return l.Term
}

// Init is an InitProducerId request with a transactional ID.
type Init struct {
	TransactionalID string
	// Pair is NoPair unless the producer wants to raise its own epoch (KIP-360).
	Pair       Pair
	Timeout    time.Duration
	Connection Connection
	Located    batch.Term // see Lookup
}

// Add is an AddPartitionsToTxn or AddOffsetsToTxn request.
type Add struct {
	TransactionalID string
	Pair            Pair
	Participants    []Participant
	Connection      Connection
	Located         batch.Term // see Lookup
}

// End is an EndTxn request.
type End struct {
	TransactionalID string
	Pair            Pair
	Commit          bool
	// RaiseEpoch is set from EndTxn v5 (KIP-890).
	RaiseEpoch bool
	Connection Connection
	Located    batch.Term // see Lookup
}

// State is the state of a transactional ID, as Kafka names it.
type State string

// The states that DescribeTransactions and ListTransactions report.
const (
	StateEmpty          State = "Empty"
	StateOngoing        State = "Ongoing"
	StatePrepareCommit  State = "PrepareCommit"
	StatePrepareAbort   State = "PrepareAbort"
	StateCompleteCommit State = "CompleteCommit"
	StateCompleteAbort  State = "CompleteAbort"
)

// Description is what a coordinator reports about a transactional ID.
type Description struct {
	TransactionalID string
	Pair            Pair
	State           State
	Timeout         time.Duration
	// Started is when the transaction that State refers to began, in Unix milliseconds, or -1.
	Started int64
	// Participants are those that may lack the marker of the last transaction, or else those of the
	// ongoing one. Listings leave them out.
	Participants []Participant
}
