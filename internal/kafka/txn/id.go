package txn

import "errors"

// IDBytesMax limits a transactional ID. Kafka's own records cannot hold a longer one either.
const IDBytesMax = 1<<15 - 1

// ErrInvalidID rejects a transactional ID that is empty or exceeds IDBytesMax (INVALID_REQUEST,
// 42).
var ErrInvalidID = errors.New("transactional ID must have between 1 and 32767 bytes")
