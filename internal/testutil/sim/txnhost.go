package sim

import (
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// JoinTransaction implements partition.TransactionHost.
func (h *host) JoinTransaction(_ txn.Join, done func(txn.Ref, error)) {
	done(txn.Ref{}, txn.ErrDisabled)
}

// CheckTransactions implements partition.TransactionHost.
func (h *host) CheckTransactions() {}
