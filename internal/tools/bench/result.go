package bench

import "time"

// Result is the outcome of a measurement, and the JSON output of `oncemq bench`.
type Result struct {
	Mode              Mode    `json:"mode"` // "produce", "consume" or "e2e"
	Topic             string  `json:"topic"`
	Partitions        int     `json:"partition_count"`    // the number of partitions
	ReplicationFactor int     `json:"replication_factor"` // the number of replicas
	Producers         int     `json:"producers"`          // the number of producers
	Consumers         int     `json:"consumers"`          // the number of consumers
	RecordBytes       int     `json:"record_bytes"`       // the size of a value
	BatchBytes        int     `json:"batch_bytes"`        // the maximum size of a batch
	LingerMs          float64 `json:"linger_ms"`          // how long a batch waits for records
	Idempotence       bool    `json:"idempotence"`        // true for idempotent producers
	Compression       string  `json:"compression"`        // the codec
	Rate              int     `json:"rate"`               // records per second, or 0 for no limit
	Burst             int     `json:"burst"`              // records sent to a partition at a time
	InFlight          int     `json:"in_flight"`          // the limit of records per producer
	WarmupMs          float64 `json:"warmup_ms"`          // the time before the measurement
	DurationMs        float64 `json:"duration_ms"`        // the time that was measured
	Interrupted       bool    `json:"interrupted"`        // true if the run was stopped early

	// Produce is the stream of acknowledged records, or null in consume mode.
	Produce *Stream `json:"produce"`
	// Consume is the stream of records read, or null in produce mode. Its latency is from end to
	// end, or in consume mode that of a Fetch request.
	Consume *Stream `json:"consume"`
	// SendDelay is the time from when a record was due until the client got it. It grows on a busy
	// machine and at the in-flight limit, and is null without a fixed rate.
	SendDelay *Latency `json:"send_delay"`

	Failures Failures `json:"failures"`

	Brokers   *Usage  `json:"brokers"`   // the sum of the processes, or null without any
	Processes []Usage `json:"processes"` // the usage of each --pid, in order
	Generator Usage   `json:"generator"` // the usage of the benchmark itself
}

// Stream describes the records that were acknowledged, or read, in the window.
type Stream struct {
	Records          int64   `json:"records"`            // the number of records
	Bytes            int64   `json:"bytes"`              // keys and values, uncompressed
	RecordsPerSecond float64 `json:"records_per_second"` // the throughput in records
	MiBPerSecond     float64 `json:"mib_per_second"`     // the throughput in MiB
	MeanBatchBytes   float64 `json:"mean_batch_bytes"`   // after compression, without the batch header
	LongestGapMs     float64 `json:"longest_gap_ms"`     // longest time without a record
	Timeline         []int64 `json:"timeline"`           // records in each whole second
	Latency          Latency `json:"latency"`
}

// Latency summarizes a distribution, with a precision of 1 µs or 0.1 %, whichever is coarser.
type Latency struct {
	Count  int64   `json:"count"`   // the number of samples
	MeanMs float64 `json:"mean_ms"` // the mean
	P50Ms  float64 `json:"p50_ms"`  // the median
	P90Ms  float64 `json:"p90_ms"`  // the 90th percentile
	P99Ms  float64 `json:"p99_ms"`  // the 99th percentile
	P999Ms float64 `json:"p999_ms"` // the 99.9th percentile
	MaxMs  float64 `json:"max_ms"`  // the maximum
	MinMs  float64 `json:"-"`       // the minimum
	// Curve holds ascending percentiles for a plot: ten up to 90, ten more up to 99, and so on.
	Curve []Point `json:"curve"`
}

// Point is the latency at a percentile, which is at least 0 and below 100.
type Point struct {
	Percentile float64 `json:"percentile"` // from 0 to 100
	Ms         float64 `json:"ms"`         // the latency at that percentile
}

// Failures counts what went wrong in the warm-up and the window.
type Failures struct {
	Failed         int64 `json:"failed"`         // records that ended with an error
	Unacknowledged int64 `json:"unacknowledged"` // records still in flight at the timeout
	Unsent         int64 `json:"unsent"`         // records that were due, but not sent by the timeout
	Unread         int64 `json:"unread"`         // acknowledged records that no consumer received
	FetchErrors    int64 `json:"fetch_errors"`   // errors that a consumer got
}

// Usage is what a process used in the window.
type Usage struct {
	PID        int     `json:"pid,omitempty"` // the process ID of a broker
	CPUSeconds float64 `json:"cpu_seconds"`   // user and system time
	CPUPercent float64 `json:"cpu_percent"`   // CPU use, where 100 is one core
	// CPUMicrosPerRecord is the CPU time per record produced, or in consume mode per record read.
	CPUMicrosPerRecord float64 `json:"cpu_us_per_record"`
	CPUSecondsPerGiB   float64 `json:"cpu_seconds_per_gib"` // the same per GiB
	// PeakRSSBytes is the highest resident memory, sampled ten times a second; 0 except on Linux.
	PeakRSSBytes int64 `json:"peak_rss_bytes"`
}

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// ratio returns a / b, or 0 if b is 0, since JSON has no infinity.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}
