package bench

import "time"

// Result is the outcome of a measurement, and the JSON output of `oncemq bench`.
type Result struct {
	Mode              Mode    `json:"mode"`
	Topic             string  `json:"topic"`
	Partitions        int     `json:"partition_count"`
	ReplicationFactor int     `json:"replication_factor"`
	Producers         int     `json:"producers"`
	Consumers         int     `json:"consumers"`
	RecordBytes       int     `json:"record_bytes"`
	BatchBytes        int     `json:"batch_bytes"`
	LingerMs          float64 `json:"linger_ms"`
	Idempotence       bool    `json:"idempotence"`
	Compression       string  `json:"compression"`
	Rate              int     `json:"rate"` // 0: flat out
	Burst             int     `json:"burst"`
	InFlight          int     `json:"in_flight"`
	WarmupMs          float64 `json:"warmup_ms"`
	DurationMs        float64 `json:"duration_ms"` // actual length of the window
	Interrupted       bool    `json:"interrupted"` // Load.Stop ended the window

	// Produce counts acknowledgments. It is nil in Consume mode.
	Produce *Stream `json:"produce"`
	// Consume counts records read. Its latency is that of a record from end to end, or in Consume
	// mode that of a Fetch request. It is nil in Produce mode.
	Consume *Stream `json:"consume"`
	// SendDelay is the part of the latencies between a record's due time and its handover to the
	// client: timer delay, a busy machine, or the in-flight limit. It is nil without a fixed rate.
	SendDelay *Latency `json:"send_delay"`

	Failures Failures `json:"failures"`

	Brokers   *Usage  `json:"brokers"`   // sum of Processes; nil without Load.PIDs
	Processes []Usage `json:"processes"` // in the order of Load.PIDs
	Generator Usage   `json:"generator"` // this process
}

// Stream describes the records that were acknowledged, or read, in the window.
type Stream struct {
	Records          int64   `json:"records"`
	Bytes            int64   `json:"bytes"` // keys and values, uncompressed
	RecordsPerSecond float64 `json:"records_per_second"`
	MiBPerSecond     float64 `json:"mib_per_second"`
	MeanBatchBytes   float64 `json:"mean_batch_bytes"` // after compression, without the batch header
	LongestGapMs     float64 `json:"longest_gap_ms"`   // longest time without a record
	Timeline         []int64 `json:"timeline"`         // records in each whole second
	Latency          Latency `json:"latency"`
}

// Latency summarizes a distribution, with a precision of 1 µs or 0.1 %, whichever is coarser.
type Latency struct {
	Count  int64   `json:"count"`
	MeanMs float64 `json:"mean_ms"`
	P50Ms  float64 `json:"p50_ms"`
	P90Ms  float64 `json:"p90_ms"`
	P99Ms  float64 `json:"p99_ms"`
	P999Ms float64 `json:"p999_ms"`
	MaxMs  float64 `json:"max_ms"`
	// Curve has ascending percentiles from 0, ten for each further nine, as far as Count allows.
	Curve []Point `json:"curve"`
}

// Point is the latency at a percentile, which is at least 0 and below 100.
type Point struct {
	Percentile float64 `json:"percentile"`
	Ms         float64 `json:"ms"`
}

// Failures counts what went wrong in the warm-up and the window.
type Failures struct {
	Failed         int64 `json:"failed"`         // records that ended with an error
	Unacknowledged int64 `json:"unacknowledged"` // records still in flight at the timeout
	Unsent         int64 `json:"unsent"`         // records that were due, but not sent by the timeout
	Unread         int64 `json:"unread"`         // acknowledged records that no consumer received
	FetchErrors    int64 `json:"fetch_errors"`
}

// Usage is what a process used in the window.
type Usage struct {
	PID        int     `json:"pid,omitempty"`
	CPUSeconds float64 `json:"cpu_seconds"` // user and system
	CPUPercent float64 `json:"cpu_percent"` // of one core
	// These relate the CPU time to Result.Produce, or in Consume mode to Result.Consume.
	CPUMicrosPerRecord float64 `json:"cpu_us_per_record"`
	CPUSecondsPerGiB   float64 `json:"cpu_seconds_per_gib"`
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
