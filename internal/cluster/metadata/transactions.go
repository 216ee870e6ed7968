package metadata

// TransactionsTopic stores the transactional IDs. Every release has reserved the name, so no
// ordinary topic has it. It exists only from Version3 on, and is never deleted.
const TransactionsTopic = "__transaction_state"

// IsCoordinatorTopic reports whether coordinators keep their state in the topic with this name.
// They remove its outdated records themselves, and nothing else may.
func IsCoordinatorTopic(name string) bool { return name == OffsetsTopic || name == TransactionsTopic }

// TransactionsEnabled returns the cluster setting transactions.enable.
func (v *View) TransactionsEnabled() bool {
	return v.settings[AllNodes]["transactions.enable"] == "true"
}

// HasTransactions reports whether transactions are enabled, or may still be open because they were.
func (v *View) HasTransactions() bool {
	_, exists := v.ByName(TransactionsTopic)
	return exists || v.TransactionsEnabled()
}
