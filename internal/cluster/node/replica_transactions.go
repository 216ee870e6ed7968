package node

import "github.com/oncemq/oncemq/internal/kafka/txn"

// Transactions is the node's way to the transaction coordinators. No method may block.
type Transactions interface {
	// Join is partition.TransactionHost.JoinTransaction.
	Join(j txn.Join, done func(txn.Ref, error))
	// Check is partition.TransactionHost.CheckTransactions. It may be called while the node opens.
	Check(txn.Participant)
}

func (h *host) participant() txn.Participant {
	return txn.Participant{Topic: h.id.Topic, Partition: h.id.Partition}
}

// JoinTransaction implements partition.TransactionHost.
func (h *host) JoinTransaction(j txn.Join, done func(txn.Ref, error)) {
	j.Participant = h.participant()
	h.node.cfg.Transactions.Join(j, done)
}

// CheckTransactions implements partition.TransactionHost.
func (h *host) CheckTransactions() { h.node.cfg.Transactions.Check(h.participant()) }
