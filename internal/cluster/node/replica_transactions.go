package node

import "github.com/oncemq/oncemq/internal/kafka/txn"

// Transactions is the node's way to the transaction coordinators. No method may block.
type Transactions interface {
	// Join is partition.TransactionHost.JoinTransaction.
	Join(j txn.Join, done func(txn.Ref, error))
	// Check is partition.TransactionHost.CheckTransactions. It may be called while the node opens.
	Check(txn.Participant)
}

// transactionHost implements partition.TransactionHost.
type transactionHost struct {
	participant  txn.Participant
	coordinators Transactions
}

// JoinTransaction implements partition.TransactionHost.
func (h *transactionHost) JoinTransaction(j txn.Join, done func(txn.Ref, error)) {
	j.Participant = h.participant
	h.coordinators.Join(j, done)
}

// CheckTransactions implements partition.TransactionHost.
func (h *transactionHost) CheckTransactions() { h.coordinators.Check(h.participant) }
