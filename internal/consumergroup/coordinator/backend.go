package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Retriable errors for requests that arrive while no state is loaded.
var (
	// ErrLoading means that the groups are being loaded from the log (COORDINATOR_LOAD_IN_PROGRESS,
	// 14).
	ErrLoading = errors.New("coordinator is loading")
	// ErrNotCoordinator means that this node does not, or no longer, coordinate the group
	// (NOT_COORDINATOR, 16). The request may have taken effect.
	ErrNotCoordinator = errors.New("not the coordinator of this group")
)

// ErrDiskFull means that the disk has no space for a request that writes
// (COORDINATOR_NOT_AVAILABLE, 15, which is retriable). Heartbeats and reads continue.
var ErrDiskFull = errors.New("the coordinator's disk is full")

// ErrResponseFull means that the response has no room for a consumer group. It has the code of
// ErrLoading, on which clients ask again for the groups that failed.
var ErrResponseFull = fmt.Errorf("%w: response too large, ask again for this group", ErrLoading)

// Node is the coordinator's view of the node that it runs on. It must be safe for concurrent use.
type Node interface {
	// Topics returns an immutable snapshot of the topic metadata.
	Topics() *metadata.View
	// Refresh waits until Topics reflects everything that was committed before the call.
	Refresh(ctx context.Context) error
	// Partition reports false if this node has no replica of the partition or has not opened it
	// yet.
	Partition(topic [16]byte, index int32) (Partition, bool)
	// Changed returns a channel that is closed when a local partition becomes ready as leader. It
	// may also be closed for other changes.
	Changed() <-chan struct{}
	// ClusterTime returns the wall clock, corrected to the median of the nodes' clocks. It does not
	// block.
	ClusterTime() time.Time
	// OffsetExpiryCutoff returns the time that the clocks of a majority of the nodes have reached,
	// and the time before which committed offsets are expired by every node's settings. It may
	// block. After an error nothing may be expired.
	OffsetExpiryCutoff(ctx context.Context) (now, cutoff time.Time, err error)
	// OffsetsHeadroom returns the free bytes for new writes to __consumer_offsets. At 0 or less the
	// partitions still accept a little, such as the record of a session timeout. It does not block.
	OffsetsHeadroom() int64
	// OffsetsBatchLimit returns max.message.bytes of __consumer_offsets. It does not block.
	OffsetsBatchLimit() int
}

// Partition is the local replica of a partition of __consumer_offsets.
type Partition interface {
	Submit(*partition.Submission) error
	Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error)
	DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error)
	ReadIndex(ctx context.Context) error
	Watch(w partition.Watcher)
	Unwatch(w partition.Watcher)
	Status() partition.Status
}
