package mirror

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Progress is the state of a Copier.
type Progress struct {
	// Partitions are ordered by topic and partition.
	Partitions []PartitionProgress `json:"partitions"`
	// Bytes and Records count what this Copier has stored.
	Bytes   int64 `json:"bytes"`
	Records int64 `json:"records"`
	// Groups is the number of groups in the last checkpoint.
	Groups int `json:"groups"`
	// Checkpoints counts those that this Copier has completed, and Checkpoint is the time of the
	// last.
	Checkpoints int64     `json:"checkpoints"`
	Checkpoint  time.Time `json:"checkpoint,omitzero"`
	// Fault says why Checkpoint does not advance.
	Fault string `json:"fault,omitempty"`
	// Differences are those that the last comparison has left.
	Differences []adminapi.Difference `json:"differences,omitempty"`
	// ACLDifferences counts the ACLs and quotas that differ, even if no application would notice.
	ACLDifferences int64 `json:"acl_differences"`
}

// PartitionProgress is the state of one partition of a mirror.
type PartitionProgress struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// End is the mirror's end, and SourceEnd the source's high watermark. Each is -1 if it is
	// unknown.
	End       int64 `json:"end"`
	SourceEnd int64 `json:"source_end"`
	// Lag is in offsets. It is never negative, and 0 if an end is unknown.
	Lag int64 `json:"lag"`
	// Stopped means that the partition needs an operator. It is still checked from time to time.
	Stopped bool `json:"stopped,omitempty"`
	// Fault is the reason for the stop, or the error that is being retried.
	Fault string `json:"fault,omitempty"`
	// Warning says what the mirror may lack although it is being copied.
	Warning string `json:"warning,omitempty"`
}
