package backup

import (
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Summary describes a backup. `oncemq backup --json` prints it, so its field names are stable.
type Summary struct {
	ClusterID string `json:"cluster_id"` // the cluster that was backed up
	// AsOf is the start of the last run, by the clock of its machine. The backup has all that was
	// acknowledged before then, except in stale partitions.
	AsOf time.Time `json:"as_of"`
	// Topics is the number of topics. Like the next two counts, it leaves out __consumer_offsets
	// and __transaction_state.
	Topics         int `json:"topics"`
	PartitionCount int `json:"partition_count"` // the number of partitions
	// Records is the number of records, including the offsets that duplicates left unused.
	Records    int64       `json:"records"`
	Bytes      int64       `json:"bytes"` // the size of all files
	Partitions []Partition `json:"partitions"`
	// DeletedTopics holds the topics that the cluster has deleted, and that the backup keeps until they
	// are pruned. A restore leaves them out, and of the totals only the bytes include them.
	DeletedTopics []DeletedTopic `json:"deleted_topics"`
	// DroppedTopics is always empty, since a run no longer removes a deleted topic.
	DroppedTopics []string `json:"dropped_topics,omitzero"`
	// CorruptFiles holds the files of earlier runs that this run found corrupt, and copied again or
	// dropped.
	CorruptFiles []string `json:"corrupt_files,omitzero"`
	// TornTransactions is true if a transaction may be committed in only some of its partitions,
	// because of --skip-unavailable, --skip-corrupt or --undelete.
	TornTransactions bool `json:"transactions_may_be_torn,omitempty"`
}

// Partition describes the records of a partition in a backup.
type Partition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	LogStart  int64  `json:"start_offset"` // the first offset in the backup
	End       int64  `json:"end_offset"`   // the first offset that may be missing
	// AsOf is the start of the last run that copied the partition. If it is null, the partition is
	// restored empty.
	AsOf *time.Time `json:"as_of"`
	// Stale means that the last run did not copy the partition.
	Stale bool `json:"stale"`
}

func (m *manifest) summary() Summary {
	s := Summary{
		ClusterID:        bootstrap.FormatClusterID(m.Cluster),
		AsOf:             m.Started,
		Partitions:       []Partition{},
		DeletedTopics:    describeAll(m.Deleted),
		TornTransactions: m.Torn,
	}
	for _, c := range m.files() {
		s.Bytes += c.Bytes
	}
	for _, l := range m.Logs {
		if l.order() == metadata.BackupNever {
			continue
		}

		p := Partition{
			Topic:     l.Topic,
			Partition: l.Partition,
			LogStart:  int64(l.LogStart),
			End:       int64(l.End.Offset),
			Stale:     !l.AsOf.Equal(m.Started),
		}
		if !l.AsOf.IsZero() {
			p.AsOf = &l.AsOf
		}
		s.Partitions = append(s.Partitions, p)

		if metadata.IsCoordinatorTopic(l.Topic) {
			continue
		}
		if l.Partition == 0 {
			s.Topics++
		}
		s.PartitionCount++
		s.Records += l.records()
	}
	return s
}
