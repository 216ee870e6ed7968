// Package txn has the types and errors that the parts of a transaction exchange: the request
// handlers, the transaction coordinator, the partitions and the consumer group coordinator.
//
// A participant is a partition that a transaction writes to. Before it stores the first record, its
// leader joins the transaction by a call to the coordinator, which returns the transaction's
// Number. When the transaction has ended, the coordinator sends a Marker to each participant.
// docs/design/transactions.md describes the protocol.
//
// Invariants:
//
//  1. A value is not modified once it has been passed on.
//  2. Only a confirmed coordinator returns an error for which IsFatal is true.
package txn
