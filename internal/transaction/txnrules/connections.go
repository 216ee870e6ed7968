package txnrules

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// hearOn notes that the producer of e has sent a request on a connection, unless checkConnection
// fails. Connection 0 stands for the join of a participant, which is not checked.
func (m *Machine) hearOn(e *entry, c txn.Connection, located batch.Term) error {
	if c == 0 {
		return nil
	}

	// A request with the producer's ID was sent after the producer had found the coordinator that
	// issued it. That does not count on a node that has coordinated before, which may have named
	// itself until it learned of its successor.
	if m.env.PreviousTerm == 0 {
		located = max(located, e.issuedIn)
	}
	if err := m.checkConnection(e, c, located); err != nil {
		return err
	}

	e.connectionMin = c
	return nil
}

// checkConnection returns txn.ErrAbandonedConnection if the producer of e may have given up a
// connection after it sent a request there.
//
// An old client keeps its epoch from one transaction to the next, so its requests do not say which
// transaction they mean. Suppose that it sends AddPartitionsToTxn and an abort on connection 1,
// times out, and goes on with connection 2. If the two requests arrive later, the first begins a
// transaction, and the second aborts whatever the client has written to it by then. The client
// would then commit only the rest. A connection keeps its requests in order, so such requests can
// only be on a connection that is older than the client's current one.
func (m *Machine) checkConnection(e *entry, c txn.Connection, located batch.Term) error {
	if c < e.connectionMin {
		return txn.ErrAbandonedConnection
	}

	isNew := c > e.connectionMin
	if isNew && c <= e.distrustedMax && !m.isFirstLoadSince(located) {
		return txn.ErrAbandonedConnection
	}
	return nil
}

// distrustOpenConnections is for an entry that was read from the log, which does not say on which
// connections its producer was heard. If a transaction has already ended in the current epoch, an
// open connection may hold a request that was meant for it.
func (m *Machine) distrustOpenConnections(e *entry) {
	if e.last != nil && e.last.pair == e.pair {
		e.distrustedMax = m.env.Accepted()
	}
}

// isFirstLoadSince reports whether this node has not been the coordinator between a term and this
// Machine. A producer that has found its coordinator in that term has then had no reason to send
// anything here before this Machine's term, in which no other node serves it.
//
// After a longer distance the answer is unknown: clients may have been sent to this node in a term
// that ended before it loaded a Machine, or before its process started.
func (m *Machine) isFirstLoadSince(term batch.Term) bool {
	return term > m.env.PreviousTerm && term+1 >= m.env.Term
}
