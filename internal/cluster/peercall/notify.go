package peercall

// The kinds of one-way messages between nodes. Each leadercall.Kind is one too.
const (
	// NotifyLeaders carries rows of the leader table, as leadertable.GroupRow encodes them. One
	// without rows asks for all of the recipient's.
	NotifyLeaders = 1
	// NotifyDraining announces that the sender is shutting down and accepts no leadership
	// transfers.
	NotifyDraining = 2
	// NotifyRaftMessage carries a message of the metadata group through a third node; see
	// package relay.
	NotifyRaftMessage = 3
	// NotifyFaults carries all of the sender's corrupt and offline replicas, as leadertable.Faults
	// encodes them.
	NotifyFaults = 12
	// NotifyStatusChanged announces that the sender's peers.Report has changed, and that it may
	// accept leadership again.
	NotifyStatusChanged = 4
	// NotifyRelayedLeaders is a NotifyLeaders through a third node. The sending and the receiving
	// node precede the rows, each as u32.
	NotifyRelayedLeaders = 5
)
