package adminapi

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
	StoredRecords  int64        `json:"stored_records"`
	StoredBytes    int64        `json:"stored_bytes"`
	FetchedRecords int64        `json:"fetched_records"`
	FetchedBytes   int64        `json:"fetched_bytes"`
	ProduceLatency Histogram    `json:"produce_latency"`
	Duplicates     []Duplicates `json:"duplicates"`
	Repairs        Repairs      `json:"repairs"`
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

// Repairs counts the repairs of a node's own replicas.
type Repairs struct {
	PatchedRanges    int64 `json:"patched_ranges"`
	PatchedSnapshots int64 `json:"patched_snapshots"`
	RebuiltReplicas  int64 `json:"rebuilt_replicas"`
}
