package request

import (
	"hash/maphash"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// writersMax is the number of producers in one generation of TransactionWriters.
const writersMax = 1 << 16

// TransactionWriters keeps a delayed Produce or TxnOffsetCommit out of its producer's next
// transaction, as the coordinator does for the requests that it gets itself. It remembers the newest
// connection on which each of the last writersMax producers has written. The zero value is ready,
// and safe for concurrent use.
type TransactionWriters struct {
	mu   sync.Mutex
	seed maphash.Seed
	// The keys are hashes, because a transactional ID can be long. A collision costs a reconnect.
	recent, older map[uint64]txn.Connection
}

// transactionWriter includes the API, because clients send batches and offsets to one node over
// different connections.
type transactionWriter struct {
	api             kmsg.Key
	transactionalID string
	pair            txn.Pair
}

// Admit returns txn.ErrAbandonedConnection if the producer has sent the same API on a newer
// connection. The caller must have authorized the transactional ID.
func (t *TransactionWriters) Admit(api kmsg.Key, w txn.Writer, pair txn.Pair, c txn.Connection) error {
	if w.Add {
		return nil // the client has a new epoch for each transaction, which fences delayed requests
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.recent == nil {
		t.seed = maphash.MakeSeed()
	}
	if t.recent == nil || len(t.recent) >= writersMax {
		t.older, t.recent = t.recent, map[uint64]txn.Connection{}
	}

	key := maphash.Comparable(t.seed, transactionWriter{api, w.TransactionalID, pair})
	if c < max(t.recent[key], t.older[key]) {
		return txn.ErrAbandonedConnection
	}
	t.recent[key] = c
	return nil
}
