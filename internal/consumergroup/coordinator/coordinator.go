package coordinator

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf16"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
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

// Config holds the broker's consumer group settings.
type Config struct {
	Classic classic.Settings
	Offsets store.Settings
	// Consumer is for the consumer protocol; without assignors, Kafka's defaults apply.
	Consumer consumer.Settings
	// Timing returns a group's settings, given its group config in view; nil means Kafka's defaults.
	// It must be cheap and safe for concurrent use.
	Timing func(view *metadata.View, group string) consumer.Timing
	// SweepInterval is the time between scans for offsets of deleted topics
	// (offsets.retention.check.interval.ms).
	SweepInterval time.Duration
	// RewriteBytesMin is the smallest log size at which a partition is rewritten; 0 means 1 MiB.
	RewriteBytesMin int64
}

// Coordinator is this node's consumer group coordinator. It is safe for concurrent use.
type Coordinator struct {
	// rescan makes run look for partitions without a shard. A new partition can report its leader
	// before the node lists it, and no later change announces it.
	rescan chan struct{}

	config Config
	node   Node
	random io.Reader
	log    *slog.Logger
	now    func() time.Time // this node's wall clock
	began  time.Time        // origin of the monotonic clock

	// events is log behind summarizer, so that rebalances neither block a shard nor flood the log.
	events     *slog.Logger
	summarizer *loglimit.Summarizer

	running context.Context
	stop    context.CancelFunc
	tasks   sync.WaitGroup
	workers chan struct{} // has an element for each step of a consumer.Task that is running

	mu     sync.Mutex
	shards map[partitionID]*shard // for partitions that this node leads or has just stopped leading

	// Counts of unreadable log records and of shard loads.
	skipped, loads atomic.Int64
}

// partitionID identifies a partition of __consumer_offsets. It includes the topic ID, because the
// topic may be recreated.
type partitionID struct {
	topic [16]byte
	index int32
}

// New returns a coordinator that is idle until Start. random must be cryptographically secure and
// never fail. now is this node's wall clock, which may step; timeouts use the runtime's monotonic
// clock.
func New(config Config, node Node, random io.Reader, log *slog.Logger, now func() time.Time) *Coordinator {
	if config.RewriteBytesMin == 0 {
		config.RewriteBytesMin = 1 << 20
	}
	if len(config.Consumer.Assignors) == 0 {
		config.Consumer = consumer.DefaultSettings()
	}
	if config.Timing == nil {
		config.Timing = func(*metadata.View, string) consumer.Timing { return consumer.DefaultTiming() }
	}
	c := &Coordinator{rescan: make(chan struct{}, 1), workers: make(chan struct{}, workersMax), config: config, node: node, random: random, log: log, now: now, began: monotonicNow(), shards: make(map[partitionID]*shard)}
	c.summarizer = loglimit.NewSummarizer(log, monotonicNow, eventBreakdown)
	c.events = c.summarizer.Logger()
	c.running, c.stop = context.WithCancel(context.Background())
	return c
}

// Start begins coordinating the partitions that this node leads now or later.
func (c *Coordinator) Start() { c.tasks.Go(c.run) }

// Close fails all waiting requests with ErrNotCoordinator. The partitions must stay open until it
// returns.
func (c *Coordinator) Close() {
	c.stop()
	c.tasks.Wait()
	c.summarizer.Close()
}

// run starts shards as this node gains leadership.
func (c *Coordinator) run() {
	for {
		changed := c.node.Changed() // before the scan, so that no change is missed
		c.startShards()
		select {
		case <-changed:
		case <-c.rescan:
		case <-c.running.Done():
			return
		}
	}
}

// startShards starts a shard for each led partition that has none for its current term.
func (c *Coordinator) startShards() {
	topic, ok := c.node.Topics().ByName(metadata.OffsetsTopic)
	if !ok {
		return
	}
	for i := range topic.Partitions {
		at := partitionID{topic.ID, int32(i)}
		partition, here := c.node.Partition(at.topic, at.index)
		if !here {
			continue
		}
		status := partition.Status()
		if before := c.shard(at); !status.Ready || before != nil && before.term == status.Term && before.partition == partition {
			continue
		}
		s := c.newShard(at, partition, status.Term)
		c.register(s)
		c.tasks.Go(func() { c.lead(s) })
	}
}

func (c *Coordinator) shard(at partitionID) *shard {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.shards[at]
}

func (c *Coordinator) register(s *shard) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shards[s.id] = s
}

// replace swaps s for next, or removes it if next is nil. It does nothing if s was already
// replaced.
func (c *Coordinator) replace(s, next *shard) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.shards[s.id] != s:
	case next == nil:
		delete(c.shards, s.id)
	default:
		c.shards[s.id] = next
	}
}

// Limits of the exponential backoff before a failed shard is reloaded in the same term. A failure
// such as a full disk tends to repeat.
const (
	backoffMin = 50 * time.Millisecond
	backoffMax = 5 * time.Second
)

// lead serves a partition's consumer groups for as long as this node leads it in s's term.
func (c *Coordinator) lead(s *shard) {
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		loaded := monotonicNow()
		err := s.run()
		if c.running.Err() != nil || !s.leads() {
			if s.serving.Load() && c.running.Err() == nil {
				s.logMove("coordinator unloaded consumer groups")
			}
			c.replace(s, nil)
			return
		}
		if monotonicNow().Sub(loaded) > time.Minute {
			backoff = backoffMin
		}
		c.log.Warn("reloading consumer group state from the log", "topic", metadata.OffsetsTopic, "partition", s.id.index, "reason", err)
		next := c.newShard(s.id, s.partition, s.term)
		c.replace(s, next)
		if !s.drain(backoff) {
			c.replace(next, nil)
			return
		}
		s = next
	}
}

// newGroups returns the empty state of a shard.
func (c *Coordinator) newGroups() *consumer.Groups {
	groups := classic.New(store.New(c.config.Offsets, c.timestamp), c.config.Classic, c.newID)
	timing := func(group string) consumer.Timing { return c.config.Timing(c.node.Topics(), group) }
	return consumer.New(groups, c.config.Consumer, timing, c.newID)
}

// shardForGroup returns the shard of a consumer group.
func (c *Coordinator) shardForGroup(groupID string) (*shard, error) {
	topic, ok := c.node.Topics().ByName(metadata.OffsetsTopic)
	if !ok {
		return nil, ErrNotCoordinator
	}
	return c.shardForPartition(partitionID{topic.ID, PartitionOf(groupID, len(topic.Partitions))})
}

// shardForWrite is shardForGroup for a request that may write. Rejecting it here keeps the shard
// loaded, which a failed append would not.
func (c *Coordinator) shardForWrite(groupID string) (*shard, error) {
	s, err := c.shardForGroup(groupID)
	if err == nil && c.diskFull() {
		return nil, ErrDiskFull
	}
	return s, err
}

// shardForJoin is shardForWrite, but waits up to 127 ms for a shard that is loading. The first
// JoinGroup arrives just after FindCoordinator has created __consumer_offsets, and after ErrLoading
// sarama backs off for 2 s.
func (c *Coordinator) shardForJoin(groupID string) (*shard, error) {
	const pauseMax = 64 * time.Millisecond
	for pause := time.Millisecond; ; pause *= 2 {
		s, err := c.shardForWrite(groupID)
		if !errors.Is(err, ErrLoading) || pause > pauseMax {
			return s, err
		}
		<-time.After(pause)
	}
}

// diskFull reports that no new write may start.
func (c *Coordinator) diskFull() bool { return c.node.OffsetsHeadroom() <= 0 }

// shardForPartition returns the shard of a partition.
func (c *Coordinator) shardForPartition(at partitionID) (*shard, error) {
	if s := c.shard(at); s != nil {
		return s, s.ready()
	}
	if p, here := c.node.Partition(at.topic, at.index); here && p.Status().Ready {
		select {
		case c.rescan <- struct{}{}:
		default:
		}
		return nil, ErrLoading
	}
	return nil, ErrNotCoordinator
}

// PartitionOf returns the partition of __consumer_offsets that stores a consumer group. As in
// Kafka, it is the absolute value of Java's String.hashCode modulo the partition count.
func PartitionOf(groupID string, partitions int) int32 {
	var hash int32
	var units [2]uint16
	for _, r := range groupID {
		for _, unit := range utf16.AppendRune(units[:0], r) {
			hash = 31*hash + int32(unit)
		}
	}
	return max(hash, -hash, 0) % int32(partitions) // math.MinInt32 maps to 0
}

// time returns the monotonic time for sessions and other timeouts. It starts at 1.
func (c *Coordinator) time() store.Time {
	return store.Time(1 + monotonicNow().Sub(c.began).Milliseconds())
}

// monotonicNow reads the clock of the package's timers. Only differences of its readings are used.
//
//nolint:forbidigo // sessions must run on the same clock as the timers
func monotonicNow() time.Time { return time.Now() }

// timestamp returns the wall clock time that is stored with commits and groups.
func (c *Coordinator) timestamp() store.Timestamp {
	return store.Timestamp(c.node.ClusterTime().UnixMilli())
}

// newID generates the random part of a member ID.
func (c *Coordinator) newID() string {
	var id [16]byte
	_, err := io.ReadFull(c.random, id[:])
	invariant.Check(err == nil, "read random bytes: %v", err)
	return hex.EncodeToString(id[:])
}

var errStopping = errors.New("node is shutting down")
