package coordination

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf16"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Retriable errors of a coordinator.
var (
	// ErrLoading means that the state is being loaded from the log (COORDINATOR_LOAD_IN_PROGRESS,
	// 14).
	ErrLoading = errors.New("coordinator is loading")
	// ErrNotCoordinator means that this node does not, or no longer, coordinate the key
	// (NOT_COORDINATOR, 16). The request may have taken effect.
	ErrNotCoordinator = errors.New("not the coordinator")
	// ErrDiskFull means that the disk has no space for a request that writes
	// (COORDINATOR_NOT_AVAILABLE, 15).
	ErrDiskFull = errors.New("the coordinator's disk is full")
)

var errStopping = errors.New("node is shutting down")

// Node is a coordinator's view of the node that it runs on. It must be safe for concurrent use.
type Node interface {
	// Topics returns an immutable snapshot of the topic metadata.
	Topics() *metadata.View
	// Partition reports false if this node has no replica of the partition or has not opened it
	// yet.
	Partition(topic [16]byte, index int32) (Partition, bool)
	// Changed returns a channel that is closed when a local partition becomes ready as leader. It
	// may also be closed for other changes.
	Changed() <-chan struct{}
}

// Partition is the local replica of a partition of the internal topic.
type Partition interface {
	Submit(*partition.Submission) error
	Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error)
	DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error)
	ReadIndex(ctx context.Context) error
	Watch(w partition.Watcher)
	Unwatch(w partition.Watcher)
	Status() partition.Status
}

// Config describes a coordinator to its Runtime. Only RewriteBytesMin is optional.
type Config struct {
	Node Node
	// Topic is the name of the internal topic, which need not exist yet.
	Topic string
	// Subject names the state in log messages, such as "consumer group".
	Subject string
	// Headroom returns the free bytes for new writes to the topic. It must not block.
	Headroom func() int64
	// RewriteBytesMin is the smallest log size at which a partition is rewritten; 0 means 1 MiB.
	RewriteBytesMin int64
	Log             *slog.Logger
	// Clock is this node's own clock, like time.Now. Its wall time may step, and only stamps batches.
	// Timeouts and ages use its monotonic reading.
	Clock func() time.Time
}

// Runtime runs a Shard with a Machine of type M for each partition that this node leads. It is safe
// for concurrent use.
type Runtime[M Machine] struct {
	common
	newMachine func(*Shard) M
	// rescan makes run look for partitions without a shard. A new partition can report its leader
	// before the node lists it, and no later change announces it.
	rescan chan struct{}

	mu     sync.Mutex
	shards map[partitionID]*Shard // for partitions that this node leads or has just stopped leading
}

// common is what the shards of a Runtime share.
type common struct {
	config Config
	began  time.Time // origin of the monotonic clock

	running context.Context
	stop    context.CancelFunc
	tasks   sync.WaitGroup

	skipped, loads atomic.Int64 // see Runtime.Counts
}

// partitionID identifies a partition. It includes the topic ID, because the topic may be recreated.
type partitionID struct {
	topic [16]byte
	index int32
}

// New returns a Runtime that is idle until Start. newMachine returns the empty state of a shard,
// and is called on the shard's goroutine.
func New[M Machine](config Config, newMachine func(*Shard) M) *Runtime[M] {
	config.RewriteBytesMin = cmp.Or(config.RewriteBytesMin, 1<<20)
	r := &Runtime[M]{
		common:     common{config: config, began: config.Clock()},
		newMachine: newMachine,
		rescan:     make(chan struct{}, 1),
		shards:     make(map[partitionID]*Shard),
	}
	r.running, r.stop = context.WithCancel(context.Background())
	return r
}

// Start begins coordinating the partitions that this node leads now or later.
func (r *Runtime[M]) Start() { r.tasks.Go(r.run) }

// Close fails all waiting requests with ErrNotCoordinator, and waits for the shards and their
// goroutines. The partitions must stay open until it returns.
func (r *Runtime[M]) Close() {
	r.stop()
	r.tasks.Wait()
}

// Counts returns the number of shard loads, and of the unreadable records found during them.
func (r *Runtime[M]) Counts() (loads, skipped int64) { return r.loads.Load(), r.skipped.Load() }

// DiskFull reports that no new write may start. Rejecting a request for that keeps the shard
// loaded, which a failed append would not.
func (c *common) DiskFull() bool { return c.config.Headroom() <= 0 }

// Partitions returns the number of the topic's partitions, which is 0 if it does not exist.
func (r *Runtime[M]) Partitions() int {
	if topic, ok := r.config.Node.Topics().ByName(r.config.Topic); ok {
		return len(topic.Partitions)
	}
	return 0
}

// Find returns the machine that coordinates a key, or ErrLoading or ErrNotCoordinator. Its state
// belongs to its shard's goroutine.
func (r *Runtime[M]) Find(key string) (M, error) {
	topic, ok := r.config.Node.Topics().ByName(r.config.Topic)
	if !ok {
		return *new(M), ErrNotCoordinator
	}
	return r.find(partitionID{topic: topic.ID, index: PartitionOf(key, len(topic.Partitions))})
}

// FindPartition is Find for a partition of the topic.
func (r *Runtime[M]) FindPartition(index int32) (M, error) {
	topic, ok := r.config.Node.Topics().ByName(r.config.Topic)
	if !ok || index < 0 || int(index) >= len(topic.Partitions) {
		return *new(M), ErrNotCoordinator
	}
	return r.find(partitionID{topic: topic.ID, index: index})
}

func (r *Runtime[M]) find(at partitionID) (m M, err error) {
	if s := r.shard(at); s != nil {
		if !s.serving.Load() {
			return m, ErrLoading
		}
		return s.machine.(M), nil
	}

	// This node leads the partition, but run has not noticed that yet.
	if p, here := r.config.Node.Partition(at.topic, at.index); here && p.Status().Ready {
		signal(r.rescan).Changed()
		return m, ErrLoading
	}
	return m, ErrNotCoordinator
}

// Loaded returns the machines of this node's loaded shards in partition order. A listing that must
// be complete calls FindPartition for each partition instead, which reports those that are loading.
func (r *Runtime[M]) Loaded() []M {
	r.mu.Lock()
	defer r.mu.Unlock()

	byIndex := func(a, b *Shard) int { return cmp.Compare(a.id.index, b.id.index) }
	var loaded []M
	for _, s := range slices.SortedFunc(maps.Values(r.shards), byIndex) {
		if s.serving.Load() {
			loaded = append(loaded, s.machine.(M))
		}
	}
	return loaded
}

// run starts shards as this node gains leadership.
func (r *Runtime[M]) run() {
	for {
		changed := r.config.Node.Changed() // before the scan, so that no change is missed
		r.startShards()
		select {
		case <-changed:
		case <-r.rescan:
		case <-r.running.Done():
			return
		}
	}
}

// startShards starts a shard for each led partition that has none for its current term.
func (r *Runtime[M]) startShards() {
	topic, ok := r.config.Node.Topics().ByName(r.config.Topic)
	if !ok {
		return
	}

	for i := range topic.Partitions {
		at := partitionID{topic: topic.ID, index: int32(i)}
		partition, here := r.config.Node.Partition(at.topic, at.index)
		if !here {
			continue
		}
		status := partition.Status()
		if !status.Ready {
			continue
		}

		// A shard of an earlier term or replica ends by itself, and is only replaced here.
		if before := r.shard(at); before != nil && before.term == status.Term && before.partition == partition {
			continue
		}

		s := r.newShard(at, partition, status.Term)
		r.register(s)
		r.tasks.Go(func() { r.lead(s) })
	}
}

func (r *Runtime[M]) shard(at partitionID) *Shard {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.shards[at]
}

func (r *Runtime[M]) register(s *Shard) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shards[s.id] = s
}

// replace swaps s for next, or removes it if next is nil. It does nothing if s was already
// replaced.
func (r *Runtime[M]) replace(s, next *Shard) {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case r.shards[s.id] != s:
	case next == nil:
		delete(r.shards, s.id)
	default:
		r.shards[s.id] = next
	}
}

// Limits of the exponential backoff before a failed shard is reloaded in the same term. A failure
// such as a full disk tends to repeat.
const (
	backoffMin = 50 * time.Millisecond
	backoffMax = 5 * time.Second
)

// lead serves a partition for as long as this node leads it in s's term.
func (r *Runtime[M]) lead(s *Shard) {
	for backoff := backoffMin; ; backoff = delay.NextBackoff(backoff, backoffMin, backoffMax) {
		loaded := MonotonicNow()
		err := s.run(func() Machine { return r.newMachine(s) })

		stopping := r.running.Err() != nil
		deposed := !s.leads()
		if s.serving.Load() {
			s.machine.Unload(deposed && !stopping)
		}
		if stopping || deposed {
			r.replace(s, nil)
			return
		}

		// The shard has failed although this node still leads. If it had served for long, the
		// failure is a new one.
		if MonotonicNow().Sub(loaded) > time.Minute {
			backoff = backoffMin
		}
		r.config.Log.Warn("reloading "+r.config.Subject+" state from the log",
			"topic", r.config.Topic, "partition", s.id.index, "reason", err)

		// The successor is registered before the wait, so that requests get ErrLoading meanwhile.
		next := r.newShard(s.id, s.partition, s.term)
		r.replace(s, next)
		if !s.drain(backoff) {
			r.replace(next, nil)
			return
		}
		s = next
	}
}

// PartitionOf returns the partition that stores a group ID or transactional ID. As in Kafka, it is
// the absolute value of Java's String.hashCode modulo the partition count.
func PartitionOf(key string, partitions int) int32 {
	var hash int32
	var units [2]uint16
	for _, r := range key {
		for _, unit := range utf16.AppendRune(units[:0], r) {
			hash = 31*hash + int32(unit)
		}
	}
	return max(hash, -hash, 0) % int32(partitions) // math.MinInt32 maps to 0
}

// MonotonicNow reads the clock of the runtime's timers, which paces reloads and log lines. Only
// differences of its readings are meaningful.
//
//nolint:forbidigo // these intervals must run on the same clock as the timers
func MonotonicNow() time.Time { return time.Now() }
