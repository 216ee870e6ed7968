package adminapi

// StatusArguments are the arguments of DescribeStatus.
type StatusArguments struct {
	// Topic, if set, restricts all counts and lists of partitions and replicas to that topic.
	Topic string `json:"topic,omitempty"`
	// Listed is how many partitions to list, at most ListedMax.
	Listed int `json:"listed,omitempty"`
	// Details adds PartitionDetails to the listed partitions.
	Details bool `json:"details,omitempty"`
}

// Status is the state of a cluster as one node sees it. `oncemq cluster status --json` prints it,
// so its field names are stable. A nil pointer is an unknown value.
type Status struct {
	ClusterID  string `json:"cluster_id"`      // the cluster ID
	Version    int16  `json:"cluster_version"` // the cluster version
	ReportedBy int32  `json:"reported_by"`     // the node that responded
	// Current is false if that node could not confirm its metadata with a majority, so that
	// everything else may be outdated.
	Current bool   `json:"current"`
	Nodes   []Node `json:"nodes"` // all nodes by ID, including removed ones
	Quorum  Quorum `json:"metadata_quorum"`

	PartitionCount int `json:"partition_count"` // all partitions, also internal ones
	Leaderless     int `json:"leaderless"`      // partitions without a leader
	// UnderReplicated is the number of partitions that have a leader, and a replica that is out of
	// sync, corrupt, or still missing after a restore or recovery.
	UnderReplicated int `json:"under_replicated"`
	// Moving is the number of partitions whose replicas are being added, removed or rebuilt.
	Moving int `json:"moving"`
	// WaitingForSpace is the number of partitions of which a copy waits for disk space, whether or not
	// their move has started.
	WaitingForSpace int `json:"waiting_for_space"`
	// Affected is the number of partitions that are leaderless, under-replicated or moving.
	Affected int `json:"affected"`
	// BytesLeft is what the moves have yet to copy, as far as their leaders reported it.
	BytesLeft int64 `json:"bytes_left"`
	// Partitions holds the leaderless partitions, then the under-replicated, then the moving ones.
	// The list ends at the requested limit.
	Partitions []Partition `json:"partitions"`
}

// Node is the state of a node.
type Node struct {
	ID          int32  `json:"node"`
	Address     string `json:"address"`      // the address for clients
	PeerAddress string `json:"peer_address"` // the address for other nodes, or empty
	Rack        string `json:"rack"`         // the node's rack, or empty
	// State is "active", "drained", "decommissioning" or "removed".
	State NodeState `json:"state"`
	// Up means that the node responded just now.
	Up bool `json:"up"`
	// VersionMax is the highest cluster version that the node's binary supports.
	VersionMax *int16 `json:"max_cluster_version"`
	// Replicas is the number of its replicas, including those being added or removed.
	Replicas int `json:"replicas"`
	Leaders  int `json:"leaders"` // the number of partitions that the node leads
	// SoleLeaders is how many of them a drain cannot move, because no other active node has a
	// replica.
	SoleLeaders int    `json:"sole_leaders"`
	FreeBytes   *int64 `json:"free_bytes"` // the free space on its disk
	DiskFull    bool   `json:"disk_full"`  // true if it rejects new batches for lack of space
	// OutOfInodes is true if it cannot create files for lack of inodes.
	OutOfInodes bool `json:"out_of_inodes"`
	// DiskUsage says how its disk is filling, unless it is down or does not report that.
	DiskUsage *DiskUsage `json:"disk_usage"`
	// WaitsFor is what holds up the node's decommission, or empty.
	WaitsFor string `json:"waits_for"`
}

// DiskUsage is the forecast for a node's disk.
type DiskUsage struct {
	// ObservedMillis is the time over which the rates were measured: about a day, or since the
	// node's start.
	ObservedMillis int64 `json:"observed_ms"`
	// BytesPerDay is the rate at which free space is taken. It is unknown for the first minute.
	BytesPerDay *int64 `json:"growth_bytes_per_day"`
	// FullInMillis is the time until the node rejects new batches at that rate, if that is within
	// 100 years.
	FullInMillis *int64 `json:"full_in_ms"`
	// Filling is true if that is within 7 days, by at least an hour of observation.
	Filling bool `json:"filling"`
	// Topics has the five largest and the five fastest growing topics, the largest first.
	Topics []TopicUsage `json:"topics"`
}

// TopicUsage is what a topic's replicas take of one disk.
type TopicUsage struct {
	Topic string `json:"topic"` // the topic's name
	Bytes int64  `json:"bytes"` // the size of its replicas on the node
	// BytesPerDay is their growth, which is negative if they shrink, and 0 while it is unknown.
	BytesPerDay int64 `json:"growth_bytes_per_day"`
}

// Quorum is the state of the metadata group.
type Quorum struct {
	Leader *int32 `json:"leader"` // the metadata leader's node ID
	Term   int64  `json:"term"`   // the Raft term
	// Applied is the index of the last entry that the leader has applied, or else the reporting
	// node.
	Applied int64 `json:"applied_index"`
	// Moving means that the voters or observers are being changed.
	Moving  bool           `json:"moving"`
	Members []QuorumMember `json:"members"` // the members by node ID
}

// QuorumMember is a replica of the metadata group.
type QuorumMember struct {
	Node  int32 `json:"node"`
	Voter bool  `json:"voter"` // false for an observer
	// Match is the last index that the leader knows to be on the replica's disk.
	Match *int64 `json:"match_index"`
	// SilentMillis is the time since the leader last heard from the replica.
	SilentMillis *int64 `json:"silent_ms"`
	// BehindMillis is the time since the replica last had the leader's whole log.
	BehindMillis *int64 `json:"behind_ms"`
}

// Partition is the state of a partition that is leaderless, under-replicated or moving.
type Partition struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Leader    *int32  `json:"leader"`            // the leader's node ID
	Replicas  []int32 `json:"replicas"`          // the node IDs of the replicas
	InSync    []int32 `json:"in_sync_replicas"`  // the ISR, or null without a leader
	Adding    []int32 `json:"adding_replicas"`   // the replicas that a move adds
	Removing  []int32 `json:"removing_replicas"` // the replicas that a move removes
	// BytesLeft is what the replicas that are being added have yet to copy.
	BytesLeft *int64 `json:"bytes_left"`
	// WaitsFor is what must happen next.
	WaitsFor string `json:"waits_for"`
	// PartitionDetails is nil without StatusArguments.Details.
	*PartitionDetails
}

// PartitionDetails is what shows the progress of a partition's move or repair.
type PartitionDetails struct {
	// Rebuilding are those of Partition.Adding that replace a lost replica on the same node.
	Rebuilding []int32 `json:"rebuilding_replicas"`
	Corrupt    []int32 `json:"corrupt_replicas"`
	// BytesTotal is what the replicas that are being added copy in all, at least Partition.BytesLeft.
	BytesTotal *int64 `json:"bytes_total"`
}

// DescribeStats returns the counters of the node that responds. Its cost does not depend on the
// number of partitions.
const DescribeStats Operation[struct{}, Stats] = "stats"

// Stats is the result of DescribeStats.
type Stats struct {
	Counters Counters `json:"counters"`
	// Up and Down are the cluster's other nodes. Kafka's metadata omits those that are down.
	Up   []int32 `json:"up"`
	Down []int32 `json:"down"`
}

// Counters are what a node has done since it started. GET /v1/stats sends them, so their field names
// are stable.
type Counters struct {
	// Time is when they were read, and Started when they were zero, in Unix milliseconds.
	Time    int64 `json:"time_ms"`
	Started int64 `json:"started_ms"`
	// Stored is what the node has stored as a leader, without duplicates.
	StoredRecords  int64           `json:"stored_records"`
	StoredBytes    int64           `json:"stored_bytes"`
	FetchedRecords int64           `json:"fetched_records"`
	FetchedBytes   int64           `json:"fetched_bytes"`
	ProduceLatency Histogram       `json:"produce_latency"`
	Duplicates     []Duplicates    `json:"duplicates"`
	Conflicts      *ConflictCounts `json:"conflicts"`
	Repairs        Repairs         `json:"repairs"`
}

// Histogram counts requests by their duration.
type Histogram struct {
	Count   int64    `json:"count"`
	Buckets []Bucket `json:"buckets"` // ascending
}

// Bucket counts the requests that took at most Millis.
type Bucket struct {
	Millis float64 `json:"le_ms"`
	Count  int64   `json:"count"`
}

// Duplicates counts what was acknowledged without being stored again.
type Duplicates struct {
	// Cause is that of oncemq_batches_total.
	Cause string `json:"cause"`
	// Batches counts only those of which no record was stored.
	Batches int64 `json:"batches"`
	Records int64 `json:"records"`
}

// ConflictCounts counts what had a known idempotency key and another payload.
type ConflictCounts struct {
	// DroppedRecords were acknowledged, whether or not __dedup_conflicts has them. They are among
	// the records of the Duplicates with the cause known_keys.
	DroppedRecords int64 `json:"dropped_records"`
	// RejectedBatches failed because of dedup.conflict=reject.
	RejectedBatches int64 `json:"rejected_batches"`
}

// Repairs counts the repairs of a node's own replicas.
type Repairs struct {
	PatchedRanges    int64 `json:"patched_ranges"`
	PatchedSnapshots int64 `json:"patched_snapshots"`
	RebuiltReplicas  int64 `json:"rebuilt_replicas"`
}
