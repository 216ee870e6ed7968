package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// What is answered when there is no state to answer from. Clients ask again by themselves.
var (
	// ErrLoading: the groups are being read from the log (Kafka code 14).
	ErrLoading = errors.New("the coordinator is loading its groups")
	// ErrNotCoordinator: this node does not coordinate the group, or does no more; what was asked for may have been done (Kafka
	// code 16).
	ErrNotCoordinator = errors.New("not the coordinator of this group")
)

// Node is what the coordinator needs of the node that it runs in. Its methods are called from many goroutines.
type Node interface {
	// Topics is a snapshot that does not change any more.
	Topics() *metadata.View
	// Refresh waits until Topics shows all that was committed when it was called.
	Refresh(ctx context.Context) error
	// Partition is false when this node has no replica of the partition, or has not opened it yet.
	Partition(topic [16]byte, index int32) (Partition, bool)
	// Changed returns a channel that is closed when a partition here has become ready to lead, among other things.
	Changed() <-chan struct{}
	// ClusterTime returns the wall clock, corrected to the median of the nodes' clocks. It does not
	// block.
	ClusterTime() time.Time
	// OffsetExpiryCutoff returns the time before which a majority of the nodes considers committed
	// offsets expired. It may block. After an error nothing may be expired.
	OffsetExpiryCutoff(ctx context.Context) (time.Time, error)
}

// Partition is a replica of a partition of __consumer_offsets; see partition.Partition.
type Partition interface {
	Submit(*partition.Submission) error
	Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error)
	DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error)
	ReadIndex(ctx context.Context) error
	Watch(w partition.Watcher)
	Unwatch(w partition.Watcher)
	Status() partition.Status
}
