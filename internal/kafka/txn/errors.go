package txn

import "errors"

// Errors that a client gets as they are, with Kafka's error codes. They may be wrapped. Only a
// confirmed coordinator returns them. Any other error of a coordinator or a call is retriable.
var (
	// ErrDisabled rejects a new producer or transaction while transactions.enable is false
	// (TRANSACTIONAL_ID_AUTHORIZATION_FAILED, 53).
	ErrDisabled = errors.New("transactions are disabled: set the cluster setting transactions.enable=true")
	// ErrFenced means that the epoch is not the producer's current one (PRODUCER_FENCED, 90, or
	// INVALID_PRODUCER_EPOCH, 47, in Produce, TxnOffsetCommit and versions without that code).
	ErrFenced = errors.New("producer was fenced by a newer instance or by a transaction timeout")
	// ErrProducerID means that the transactional ID is unknown or has another producer ID
	// (INVALID_PRODUCER_ID_MAPPING, 49).
	ErrProducerID = errors.New("producer ID does not belong to the transactional ID")
	// ErrInvalidState means that the request does not fit the state of the transaction
	// (INVALID_TXN_STATE, 48).
	ErrInvalidState = errors.New("invalid transaction state")
	// ErrTimeout means that the transaction timeout is not between 1 ms and
	// transaction.max.timeout.ms (INVALID_TRANSACTION_TIMEOUT, 50).
	ErrTimeout = errors.New("invalid transaction timeout")
	// ErrTooManyParticipants means that a transaction would exceed ParticipantsMax
	// (INVALID_TXN_STATE, 48).
	ErrTooManyParticipants = errors.New("transaction has too many partitions")
	// ErrNotFound is the result of describing an unknown transactional ID
	// (TRANSACTIONAL_ID_NOT_FOUND, 105).
	ErrNotFound = errors.New("transactional ID not found")
)

// Retriable errors of a coordinator. They may be wrapped.
var (
	// ErrMarkersPending means that a request has waited too long for the markers of the last
	// transaction (COORDINATOR_LOAD_IN_PROGRESS, 14).
	ErrMarkersPending = errors.New("the previous transaction has not ended on all its partitions yet")
	// ErrFull rejects a new transactional ID or transaction because of the coordinator's memory
	// limit (COORDINATOR_NOT_AVAILABLE, 15).
	ErrFull = errors.New("the coordinator has too many transactional IDs")
)

// ErrAbandonedConnection rejects a request that may be meant for an earlier transaction. The server
// closes the connection without a response, and a live client retries on a new one.
var ErrAbandonedConnection = errors.New("transactional request on a connection that its producer may have abandoned")

// ParticipantsMax is the most participants of one transaction.
const ParticipantsMax = 10_000

// IsFatal reports whether the error of a Join is a coordinator's rejection, which a retry would get
// too.
func IsFatal(err error) bool {
	for _, fatal := range []error{ErrDisabled, ErrFenced, ErrProducerID, ErrInvalidState, ErrTooManyParticipants} {
		if errors.Is(err, fatal) {
			return true
		}
	}
	return false
}
