package txnrules

import "github.com/oncemq/oncemq/internal/kafka/txn"

// hearOn notes that the producer of e has sent a request on a connection. It returns
// txn.ErrAbandonedConnection if the producer has already moved to a newer one. Connection 0 stands
// for the join of a participant, which is not checked.
//
// An old client keeps its epoch from one transaction to the next, so its requests do not say which
// transaction they mean. Suppose that it sends AddPartitionsToTxn and an abort on connection 1,
// times out, and goes on with connection 2. If the two requests arrive later, the first begins a
// transaction, and the second aborts whatever the client has written to it by then. The client
// would then commit only the rest. A connection keeps its requests in order, so such requests can
// only be on a connection that is older than the client's current one.
func (e *entry) hearOn(c txn.Connection) error {
	if c == 0 {
		return nil
	}
	if c < e.connectionMin {
		return txn.ErrAbandonedConnection
	}

	e.connectionMin = c
	return nil
}

// distrustOpenConnections is for an entry that was read from the log, which does not say on which
// connections its producer was heard. If a transaction has already ended in the current epoch, any
// open connection may hold a request that was meant for it.
func (m *Machine) distrustOpenConnections(e *entry) {
	if e.last != nil && e.last.pair == e.pair {
		e.connectionMin = m.env.Accepted() + 1
	}
}
