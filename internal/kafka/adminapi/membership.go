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
}

// Move is a change of a partition's replicas. Both lists start with the preferred leader.
type Move struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	From      []int32 `json:"from"`
	To        []int32 `json:"to"`
}
