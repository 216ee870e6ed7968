package adminapi

// The operations that describe and change a cluster's membership. Any node serves them. A change
// returns once it is committed, and the replicas move afterward.
const (
	// DescribeStatus responds within about a second, even without a majority.
	DescribeStatus Operation[StatusArguments, Status] = "status"
	// Finalize raises the cluster version to the highest one that the node supports.
	Finalize Operation[FinalizeArguments, struct{}] = "finalize"
	// SetNodeState drains or decommissions a node, or cancels that.
	SetNodeState Operation[NodeStateArguments, struct{}] = "set_node_state"
	// Rebalance evens out the replicas over the nodes.
	Rebalance Operation[RebalanceArguments, Plan] = "rebalance"
	// CancelMoves returns moving partitions to their previous nodes.
	CancelMoves Operation[CancelArguments, Cancellation] = "cancel_moves"
	// SetReplicationFactor adds or removes replicas of all partitions of a topic.
	SetReplicationFactor Operation[ReplicationFactorArguments, Plan] = "set_replication_factor"
)

// FinalizeArguments are the arguments of Finalize.
type FinalizeArguments struct {
	// Without are nodes that are down, and need not agree.
	Without []int32 `json:"without,omitempty"`
}

// NodeState is the state that operators have given a node.
type NodeState string

// The states of a node.
const (
	NodeActive          NodeState = "active"
	NodeDrained         NodeState = "drained"
	NodeDecommissioning NodeState = "decommissioning"
	NodeRemoved         NodeState = "removed"
)

// NodeStateArguments are the arguments of SetNodeState.
type NodeStateArguments struct {
	Node int32 `json:"node"`
	// State must not be NodeRemoved, which a decommissioning node reaches by itself.
	State NodeState `json:"state"`
	// From is the state that is canceled, so that the change undoes no other. A dry run ignores it.
	From   NodeState `json:"from,omitempty"`
	DryRun bool      `json:"dry_run,omitempty"`
}

// RebalanceArguments are the arguments of Rebalance.
type RebalanceArguments struct {
	// IncludePinned also moves the partitions that were placed with AlterPartitionReassignments.
	IncludePinned bool `json:"include_pinned,omitempty"`
	DryRun        bool `json:"dry_run,omitempty"`
}

// ReplicationFactorArguments are the arguments of SetReplicationFactor.
type ReplicationFactorArguments struct {
	Topic  string `json:"topic"`
	Factor int16  `json:"factor"`
	DryRun bool   `json:"dry_run,omitempty"`
}

// ListedMax limits the partitions that a result lists. The others are only counted.
const ListedMax = 10_000

// Plan is the moves that an operation has started, or would start.
type Plan struct {
	Count int    `json:"count"`
	Moves []Move `json:"moves"` // the first ListedMax
	// Pinned counts the partitions that Rebalance left alone because an operator has placed them.
	Pinned int `json:"pinned,omitempty"`
	// WithoutSpace counts the further partitions that Rebalance would move if the disks had room.
	WithoutSpace int `json:"without_space,omitempty"`
	// Together names the topics that are kept together, whether or not Rebalance moves them.
	Together []string `json:"together,omitempty"`
}

// CancelArguments are the arguments of CancelMoves.
type CancelArguments struct {
	Topic  string `json:"topic,omitempty"` // empty for all topics
	DryRun bool   `json:"dry_run,omitempty"`
}

// Cancellation is the result of CancelMoves.
type Cancellation struct {
	// Plan has the canceled moves. Their partitions go back to Move.From.
	Plan
	// Awaited are the dead nodes that now keep their replicas until they return.
	Awaited []int32 `json:"awaited,omitempty"`
	// Required counts the partitions that keep moving, for a rebuild, a decommission or their
	// replication factor.
	Required int `json:"required,omitempty"`
}

// Move is a change of a partition's replicas. Both lists start with the preferred leader.
type Move struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	From      []int32 `json:"from"` // the old replicas, preferred leader first
	To        []int32 `json:"to"`   // the new replicas, preferred leader first
}

// The operations that bring back the partitions that have lost their majority. They need a metadata
// leader, and a response from every node that is not lost.
const (
	// PlanRecovery returns what Recover would do.
	PlanRecovery Operation[RecoverArguments, Recovery] = "plan_recovery"
	// Recover retires the disks of the lost nodes, and makes one replica of each partition without a
	// majority its only voter. It may give up acknowledged records. Repeat it after an error.
	Recover Operation[RecoverArguments, Recovery] = "recover"
)

// RecoverArguments are the arguments of PlanRecovery and Recover.
type RecoverArguments struct {
	Lost []int32 `json:"lost"`
	// Keep chooses the survivors of partitions. It does not affect a partition in which a majority of
	// the voters is intact.
	Keep []KeptReplica `json:"keep,omitempty"`
	// PlanID, if not empty, makes Recover fail if its plan differs from the one with this
	// Recovery.PlanID. Disks that have been retired since do not count.
	PlanID string `json:"plan_id,omitempty"`
}

// KeptReplica names the replica with which a partition goes on.
type KeptReplica struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Node      int32  `json:"node"`
}

// Recovery is the plan of a recovery.
type Recovery struct {
	// PlanID changes with the disks to retire, the partitions, their outcomes and their survivors,
	// and with Duplicates and KeysUnchecked.
	PlanID string `json:"plan_id,omitempty"`
	// Lost are the given nodes and those of an unfinished recovery, ascending.
	Lost []int32 `json:"lost"`
	// Count is the number of partitions without a majority.
	Count   int `json:"count"`
	Empty   int `json:"empty"`   // how many of them restart empty
	Blocked int `json:"blocked"` // how many of them stay unavailable
	// Partitions holds those partitions, the empty and blocked ones first. A long list is cut off.
	Partitions []RecoveredPartition `json:"partitions"`
	// Groups holds the committed offsets that are beyond the surviving records.
	Groups         []CommitBeyond `json:"groups"`
	GroupsComplete bool           `json:"groups_complete"` // false if there may be more such offsets
	// TearsTransactions is true if a transaction may be left committed on only some of its
	// partitions.
	TearsTransactions bool `json:"tears_transactions,omitempty"`
	// OpenTransactions holds the records whose transactions may get another outcome: committed ones
	// may be aborted, or aborted ones committed. A long list is cut off.
	OpenTransactions []RecordsFrom `json:"open_transactions,omitempty"`
	// Duplicates holds the records that the recovery commits, although another partition of their
	// topic has the same idempotency key. Both records stay.
	Duplicates []DuplicateKey `json:"duplicates,omitempty"`
	// KeysUnchecked holds the records that may be such duplicates without being listed.
	KeysUnchecked []RecordsFrom `json:"keys_unchecked,omitempty"`
	// MayForgetKeys is true if a survivor has idempotency keys. It verifies them only after the
	// confirmation, and logs the offsets of those that are corrupt and cannot be restored.
	MayForgetKeys bool `json:"may_forget_keys,omitempty"`
}

// RecordsFrom names the records of a partition from an offset on.
type RecordsFrom struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // the first of the records
}

// DuplicateKey names two records of a topic that have the same idempotency key.
type DuplicateKey struct {
	Topic          string `json:"topic"`
	Partition      int32  `json:"partition"`
	Offset         int64  `json:"offset"`          // the record that the recovery commits
	OtherPartition int32  `json:"other_partition"` // the partition of the other record
	OtherOffset    int64  `json:"other_offset"`    // the other record
}

// RecoveryOutcome is what a recovery does with a partition.
type RecoveryOutcome string

// The outcomes of a partition without a majority.
const (
	// RecoveryForced means that the replica with the newest log goes on alone.
	RecoveryForced RecoveryOutcome = "forced"
	// RecoveryEmpty means that no replica has survived, so the partition restarts at offset 0.
	RecoveryEmpty RecoveryOutcome = "empty"
	// RecoveryCorrupt means that a replica in RecoverArguments.Keep goes on alone, and needs
	// accept-loss because corruption keeps it offline.
	RecoveryCorrupt RecoveryOutcome = "corrupt"
	// RecoveryBlocked means that nothing is done, because a surviving replica is offline and may have
	// records that the others lack.
	RecoveryBlocked RecoveryOutcome = "blocked"
)

// RecoveredPartition is a partition without a majority.
type RecoveredPartition struct {
	Topic     string          `json:"topic"`
	Partition int32           `json:"partition"`
	Outcome   RecoveryOutcome `json:"outcome"` // "forced", "empty", "blocked" or "corrupt"
	Node      int32           `json:"node"`    // the node whose replica goes on, or is offline
	// LostFrom is the offset from which acknowledged records may be lost, or null if blocked. Later
	// records are kept, but a lost leader may have acknowledged others at their offsets, or committed
	// transactions that are now aborted.
	LostFrom *int64 `json:"lost_from"`
	// NextOffset is the offset of the next record, or null if blocked or corrupt.
	NextOffset *int64 `json:"next_offset"`
	// Remedy is what to do next if the partition is blocked or its survivor is corrupt.
	Remedy string `json:"remedy,omitempty"`
	// Warning is present if another replica has committed records that the kept one lacks.
	Warning string `json:"warning,omitempty"`
}

// CommitBeyond is a consumer group's committed offset above RecoveredPartition.NextOffset. The group
// would skip the new records below it.
type CommitBeyond struct {
	Group      string `json:"group"`
	Topic      string `json:"topic"`
	Partition  int32  `json:"partition"`
	Committed  int64  `json:"committed"`   // the group's offset
	NextOffset int64  `json:"next_offset"` // the offset to reset it to
}
