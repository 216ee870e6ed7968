package coordinator

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
)

// The retriable errors of package coordination. With a full disk, heartbeats and reads continue.
var (
	ErrLoading        = coordination.ErrLoading
	ErrNotCoordinator = coordination.ErrNotCoordinator
	ErrDiskFull       = coordination.ErrDiskFull
)

// ErrResponseFull means that the response has no room for a consumer group. It has the code of
// ErrLoading, on which clients ask again for the groups that failed.
var ErrResponseFull = fmt.Errorf("%w: response too large, ask again for this group", ErrLoading)

// Node is the coordinator's view of the node that it runs on. It must be safe for concurrent use.
type Node interface {
	coordination.Node
	// Refresh waits until Topics reflects everything that was committed before the call.
	Refresh(ctx context.Context) error
	// ClusterTime returns the wall clock, corrected to the median of the nodes' clocks. It does not
	// block.
	ClusterTime() time.Time
	// OffsetExpiryCutoff returns the time that the clocks of a majority of the nodes have reached,
	// and the time before which committed offsets are expired by every node's settings. If one of
	// those is unlimited, the two are the longest Duration apart. It may block. After an error nothing
	// may be expired.
	OffsetExpiryCutoff(ctx context.Context) (now, cutoff time.Time, err error)
	// OffsetsHeadroom returns the free bytes for new writes to __consumer_offsets. At 0 or less the
	// partitions still accept a little, such as the record of a session timeout. It does not block.
	OffsetsHeadroom() int64
}

// Partition is the local replica of a partition of __consumer_offsets.
type Partition = coordination.Partition

// Config holds the broker's consumer group settings.
type Config struct {
	Classic classic.Settings
	Offsets store.Settings
	// Consumer is for the consumer protocol; without assignors, Kafka's defaults apply.
	Consumer consumer.Settings
	// Timing returns a group's settings, given its group config in view; nil means Kafka's defaults.
	// It must be cheap and safe for concurrent use.
	Timing func(view *metadata.View, group string) consumer.Timing
	// Shares has the broker settings for share groups; nil means the defaults.
	Shares *settings.Values
	// SweepInterval is the time between scans for offsets of deleted topics
	// (offsets.retention.check.interval.ms).
	SweepInterval time.Duration
	// RewriteBytesMin is the smallest log size at which a partition is rewritten; 0 means 1 MiB.
	RewriteBytesMin int64
	// Transactions reaches the transaction coordinators; nil rejects TxnOffsetCommit.
	Transactions Transactions
}

// Coordinator is this node's consumer group coordinator. It is safe for concurrent use.
type Coordinator struct {
	shards *coordination.Runtime[*shard]
	config Config
	node   Node
	random io.Reader
	log    *slog.Logger

	// events is log behind summarizer, so that rebalances neither block a shard nor flood the log.
	events     *slog.Logger
	summarizer *loglimit.Summarizer
	limitLog   sharedlimit.Log

	workers chan struct{} // has an element for each step of a consumer.Task that is running
}

// New returns a coordinator that is idle until Start. random must be cryptographically secure and
// never fail. now is coordination.Config.Clock.
func New(config Config, node Node, random io.Reader, log *slog.Logger, now func() time.Time) *Coordinator {
	if len(config.Consumer.Assignors) == 0 {
		config.Consumer = consumer.DefaultSettings()
	}
	if config.Timing == nil {
		config.Timing = func(*metadata.View, string) consumer.Timing { return consumer.DefaultTiming() }
	}
	if config.Shares == nil {
		config.Shares = new(settings.Defaults())
	}
	c := &Coordinator{workers: make(chan struct{}, workersMax), config: config, node: node, random: random, log: log}
	c.shards = coordination.New(coordination.Config{
		Node: node, Topic: metadata.OffsetsTopic, Subject: "consumer group", Headroom: node.OffsetsHeadroom,
		RewriteBytesMin: config.RewriteBytesMin, Log: log, Clock: now,
	}, c.newShard)
	c.summarizer = loglimit.NewSummarizer(log, coordination.MonotonicNow, eventBreakdown)
	c.events = c.summarizer.Logger()
	return c
}

// Start begins coordinating the partitions that this node leads now or later.
func (c *Coordinator) Start() { c.shards.Start() }

// Close fails all waiting requests with ErrNotCoordinator. The partitions must stay open until it
// returns.
func (c *Coordinator) Close() {
	c.shards.Close()
	c.summarizer.Close()
}

// newGroups returns the empty state of a shard.
func (c *Coordinator) newGroups() *consumer.Groups {
	groups := classic.New(store.New(c.config.Offsets, c.timestamp), c.config.Classic, c.newID)
	timing := func(group string) consumer.Timing { return c.config.Timing(c.node.Topics(), group) }
	return consumer.New(groups, c.config.Consumer, timing, c.newID)
}

// shardForWrite returns the shard of a consumer group for a request that may write.
func (c *Coordinator) shardForWrite(groupID string) (*shard, error) {
	s, err := c.shards.Find(groupID)
	if err == nil && c.shards.DiskFull() {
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

// timestamp returns the wall clock time that is stored with commits and groups.
func (c *Coordinator) timestamp() store.Timestamp {
	return store.Timestamp(c.node.ClusterTime().UnixMilli())
}

// newID generates the random part of a member ID.
func (c *Coordinator) newID() string {
	id := c.randomID()
	return hex.EncodeToString(id[:])
}

func (c *Coordinator) randomID() (id [16]byte) {
	_, err := io.ReadFull(c.random, id[:])
	invariant.Check(err == nil, "read random bytes: %v", err)
	return id
}
