package deadletter

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// ConflictsPartitions is the partition count of metadata.ConflictsTopic.
const ConflictsPartitions = metadata.ConflictsPartitions

const (
	// batchBytes limits a batch of several conflicts or dead letters.
	batchBytes = 2 << 20
	// chunkBytes is the most that one call carries.
	chunkBytes = 128 << 10
	// commitBytesPerSecond is the rate at which a busy leader is expected to check and replicate a batch.
	commitBytesPerSecond = 4 << 20
	// callsPerPartition and callsMax limit a node's calls in flight. A peer serves 64 calls of all
	// kinds at once.
	callsPerPartition = 2
	callsMax          = 32
	// memoryBytes is the size of each memory budget on a node without a memory limit.
	memoryBytes = 32 << 20
)

// ConflictsPartition returns the partition with the conflicts of a topic. Topic IDs are random.
func ConflictsPartition(topic metadata.ID) int32 {
	return int32(topic[len(topic)-1] % ConflictsPartitions)
}

// Node is the node on which a Service runs.
type Node interface {
	Topics() *metadata.View
	// ConflictsTopic returns the internal topic, creating it if necessary.
	ConflictsTopic(context.Context) (*metadata.Topic, error)
	Partition(topic [16]byte, index int32) (*partition.Replica, bool)
	EffectiveSettings() *settings.Values
	// ClusterTime returns the time that most nodes agree on.
	ClusterTime() time.Time
}

// Config holds what a Service needs.
type Config struct {
	Node Node
	Hub  *leadercall.Hub
	// Decompression runs the jobs that use Codecs or an encoder.
	Decompression *workqueue.Queue
	Codecs        *keyrules.Codecs
	Memory        memlimit.Plan
}

// Service is a node's writer of conflicts and dead letters. It is safe for concurrent use.
type Service struct {
	cfg Config
	// writes has at most one write and one probe of each leadership of a local partition.
	writes workqueue.Queue
	calls  memlimit.Allowances // in calls, not bytes
	// With one budget, two nodes that send to each other could wait for each other's memory.
	sending, receiving memlimit.Allowances
	lastUpload         atomic.Uint32

	mu      sync.Mutex
	uploads map[uploadID]*upload // limited by receiving
}

// New registers a Service with cfg.Hub. It has no goroutine while it is idle.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, writes: workqueue.Queue{Limit: math.MaxInt}, uploads: make(map[uploadID]*upload)}
	s.calls.SetLimits(callsMax, callsPerPartition, 0)

	limit := cfg.Memory.Requests(memoryBytes)
	s.sending.SetLimits(limit, limit, chunkBytes)
	s.receiving.SetLimits(limit, limit, chunkBytes)

	cfg.Hub.HandleMethod(peercall.DeadLetters, s.serve)
	return s
}

// Close waits for the running writes. Later ones never end, so their replicas must be closed next.
func (s *Service) Close() { s.writes.Close() }
