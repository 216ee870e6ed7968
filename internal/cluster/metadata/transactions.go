package metadata

import "github.com/oncemq/oncemq/internal/kafka/txn"

// TransactionsTopic stores the transactional IDs. Every release has reserved the name, so no
// ordinary topic has it. It exists only from Version3 on, and is never deleted.
const TransactionsTopic = "__transaction_state"

// TransactionsEnabled returns the cluster setting transactions.enable.
func (v *View) TransactionsEnabled() bool {
	return v.settings[AllNodes]["transactions.enable"] == "true"
}

// HasTransactions reports whether transactions are enabled, or may still be open because they were.
func (v *View) HasTransactions() bool {
	_, exists := v.ByName(TransactionsTopic)
	return exists || v.TransactionsEnabled()
}

func (v *View) checkTransactionsEnabled() error {
	if !v.TransactionsEnabled() {
		return txn.ErrDisabled
	}
	return nil
}
