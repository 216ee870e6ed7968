package coordinator

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf16"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// Config are the settings of brokers that concern groups.
type Config struct {
	Groups classic.Settings
	// SweepInterval is how often offsets of deleted topics are looked for (offsets.retention.check.interval.ms).
	SweepInterval time.Duration
	// RewriteBytesMin is how large the log of a partition must be at least before its state is written anew; 0: 1 MiB.
	RewriteBytesMin int64
}

// Coordinator has the groups that this node coordinates. Its methods are safe for concurrent use.
type Coordinator struct {
	config Config
	node   Node
	random io.Reader
	log    *slog.Logger
	now    func() time.Time // this node's wall clock
	began  time.Time        // origin of the monotonic clock

	running context.Context
	stop    context.CancelFunc
	tasks   sync.WaitGroup

	mu     sync.Mutex
	shards map[place]*shard // that lead, or did until just now

	// Records of the log that could not be understood, and how often a state was loaded.
	skipped, loads atomic.Int64
}

// place is a partition of __consumer_offsets. The topic may have been deleted and made anew.
type place struct {
	topic [16]byte
	index int32
}

// New makes a coordinator, which coordinates nothing before Start. random must be cryptographically secure and never fail;
// now is this node's wall clock, which may step. Timeouts use the runtime's monotonic clock.
func New(config Config, node Node, random io.Reader, log *slog.Logger, now func() time.Time) *Coordinator {
	if config.RewriteBytesMin == 0 {
		config.RewriteBytesMin = 1 << 20
	}
	c := &Coordinator{config: config, node: node, random: random, log: log, now: now, began: monotonicNow(), shards: make(map[place]*shard)}
	c.running, c.stop = context.WithCancel(context.Background())
	return c
}

// Start takes over the partitions that this node leads, and will lead.
func (c *Coordinator) Start() { c.tasks.Go(c.run) }

// Close ends all that waits with ErrNotCoordinator. The partitions must be open until it returns.
func (c *Coordinator) Close() {
	c.stop()
	c.tasks.Wait()
}

// run takes over the partitions that this node comes to lead.
func (c *Coordinator) run() {
	for {
		changed := c.node.Changed() // before the look, so that nothing is missed
		c.look()
		select {
		case <-changed:
		case <-c.running.Done():
			return
		}
	}
}

// look begins a shard for each partition that is led in a term in which it had none.
func (c *Coordinator) look() {
	topic, ok := c.node.Topics().ByName(metadata.OffsetsTopic)
	if !ok {
		return
	}
	for i := range topic.Partitions {
		at := place{topic.ID, int32(i)}
		partition, here := c.node.Partition(at.topic, at.index)
		if !here {
			continue
		}
		status := partition.Status()
		if before := c.shard(at); !status.Ready || before != nil && before.term == status.Term && before.partition == partition {
			continue
		}
		s := c.newShard(at, partition, status.Term)
		c.enter(s)
		c.tasks.Go(func() { c.lead(s) })
	}
}

func (c *Coordinator) shard(at place) *shard {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.shards[at]
}

func (c *Coordinator) enter(s *shard) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shards[s.place] = s
}

// replace puts another shard, or none, in the place of one that is still there.
func (c *Coordinator) replace(s, next *shard) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.shards[s.place] != s:
	case next == nil:
		delete(c.shards, s.place)
	default:
		c.shards[s.place] = next
	}
}

// The pause before a state is loaded again that was thrown away while its partition leads on. It doubles: what has failed, such
// as an append to a full disk, mostly fails again.
const (
	pauseMin = 50 * time.Millisecond
	pauseMax = 5 * time.Second
)

// lead serves the groups of a partition for as long as it leads in the term of s.
func (c *Coordinator) lead(s *shard) {
	for pause := pauseMin; ; pause = min(2*pause, pauseMax) {
		loaded := monotonicNow()
		err := s.run()
		if c.running.Err() != nil || !s.leads() {
			c.replace(s, nil)
			return
		}
		if monotonicNow().Sub(loaded) > time.Minute {
			pause = pauseMin
		}
		c.log.Warn("the state of consumer groups is read from the log anew", "topic", metadata.OffsetsTopic, "partition", s.place.index, "reason", err)
		next := c.newShard(s.place, s.partition, s.term)
		c.replace(s, next)
		if !s.drain(pause) {
			c.replace(next, nil)
			return
		}
		s = next
	}
}

// of finds the shard of a group.
func (c *Coordinator) of(groupID string) (*shard, error) {
	topic, ok := c.node.Topics().ByName(metadata.OffsetsTopic)
	if !ok {
		return nil, ErrNotCoordinator
	}
	return c.at(place{topic.ID, PartitionOf(groupID, len(topic.Partitions))})
}

// at finds the shard of a partition.
func (c *Coordinator) at(at place) (*shard, error) {
	if s := c.shard(at); s != nil {
		return s, s.ready()
	}
	if p, here := c.node.Partition(at.topic, at.index); here && p.Status().Ready {
		return nil, ErrLoading // it is begun right now
	}
	return nil, ErrNotCoordinator
}

// PartitionOf is the partition of __consumer_offsets, which has so many, that keeps a group. It is Kafka's choice: the hash of a
// Java string, without its sign.
func PartitionOf(groupID string, partitions int) int32 {
	var hash int32
	for _, unit := range utf16.Encode([]rune(groupID)) {
		hash = 31*hash + int32(unit)
	}
	return max(hash, -hash, 0) % int32(partitions) // the smallest number has no positive one, and counts as 0
}

// time returns the monotonic time for sessions and other timeouts. It starts at 1.
func (c *Coordinator) time() classic.Time {
	return classic.Time(1 + monotonicNow().Sub(c.began).Milliseconds())
}

// monotonicNow reads the clock of the package's timers. Only differences of its readings are used.
func monotonicNow() time.Time { return time.Now() }

// timestamp returns the wall clock time that is stored with commits and groups.
func (c *Coordinator) timestamp() classic.Timestamp {
	return classic.Timestamp(c.node.ClusterTime().UnixMilli())
}

// newID makes the random part of a member id.
func (c *Coordinator) newID() string {
	var id [16]byte
	_, err := io.ReadFull(c.random, id[:])
	invariant.Check(err == nil, "there are no random numbers: %v", err)
	return hex.EncodeToString(id[:])
}

var errStopping = errors.New("the node stops")
