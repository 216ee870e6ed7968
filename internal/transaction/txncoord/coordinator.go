package txncoord

import (
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// Node is the coordinator's view of the node that it runs on. It must be safe for concurrent use.
// Only the methods with a context may block.
type Node interface {
	coordination.Node
	// Refresh waits until Topics reflects everything that was committed before the call.
	Refresh(ctx context.Context) error
	// ProducerIDFor issues an unused producer ID that the principal owns.
	ProducerIDFor(ctx context.Context, p security.Principal) (batch.ProducerID, error)
	// ClusterTime returns the wall clock, corrected to the median of the nodes' clocks.
	ClusterTime() time.Time
	// ReachedTime returns a time that the ClusterTime of every node has passed.
	ReachedTime(ctx context.Context) (time.Time, error)
	// TransactionExpiryCutoff returns the time before which idle transactional IDs are expired, by
	// the clocks of a majority and the settings of every node. After an error nothing may be
	// expired.
	TransactionExpiryCutoff(ctx context.Context) (time.Time, error)
	// DiskFull reports that the disk is below its low-water mark, so that produce requests fail.
	DiskFull() bool
	// OffsetsHeadroom returns the free bytes for new writes to the coordinators' topics, which
	// continue below the low-water mark.
	OffsetsHeadroom() int64
}

// Config holds the coordinator's settings and dependencies. Memory and RewriteBytesMin are optional.
type Config struct {
	Node Node
	// WriteMarker makes one attempt to write a marker. It must not block, and must call done
	// exactly once within a few seconds, on any goroutine. A topic that confirmed metadata shows as
	// deleted counts as a success.
	WriteMarker func(p txn.Participant, m txn.Marker, done func(error))

	TimeoutMax   time.Duration // transaction.max.timeout.ms
	IDExpiration time.Duration // transactional.id.expiration.ms
	Memory       memlimit.Plan
	// RewriteBytesMin is the smallest log size at which a partition is rewritten; 0 means 1 MiB.
	RewriteBytesMin int64

	// Random must be safe for concurrent use and never fail.
	Random io.Reader
	Log    *slog.Logger
	// Clock is coordination.Config.Clock.
	Clock func() time.Time
}

// Coordinator is this node's transaction coordinator. It is safe for concurrent use.
type Coordinator struct {
	config  Config
	runtime *coordination.Runtime[*shard]

	accepted                              atomic.Uint64 // the last txn.Connection
	commits, aborts, timeouts             atomic.Int64
	timeoutLines, fenceLines, markerLines loglimit.Limiter

	evictions, rejections atomic.Int64
	limitLog              sharedlimit.Log

	mu       sync.Mutex
	loadedIn map[int32]batch.Term // by partition, the highest term in which this process has loaded it
}

// New returns a coordinator that is idle until Start.
func New(config Config) *Coordinator {
	c := &Coordinator{config: config, loadedIn: map[int32]batch.Term{}}
	c.timeoutLines.Lines = 10
	c.fenceLines.Lines = 10

	c.runtime = coordination.New(coordination.Config{
		Node:            config.Node,
		Topic:           metadata.TransactionsTopic,
		Subject:         "transaction",
		Headroom:        config.Node.OffsetsHeadroom,
		RewriteBytesMin: config.RewriteBytesMin,
		Log:             config.Log,
		Clock:           config.Clock,
	}, c.newShard)
	return c
}

// Start begins coordinating the partitions that this node leads now or later.
func (c *Coordinator) Start() { c.runtime.Start() }

// Close fails all waiting requests with coordination.ErrNotCoordinator. The partitions must stay
// open until it returns.
func (c *Coordinator) Close() { c.runtime.Close() }

// Accept numbers a client connection. The server must call it for each connection, in the order in
// which it accepts them and before it responds to anything on it.
func (c *Coordinator) Accept() txn.Connection { return txn.Connection(c.accepted.Add(1)) }

// noteLoad records that a partition is loaded in a term, and returns txnrules.Env.PreviousTerm.
func (c *Coordinator) noteLoad(partition int32, term batch.Term) (previous batch.Term) {
	c.mu.Lock()
	defer c.mu.Unlock()

	previous = c.loadedIn[partition]
	c.loadedIn[partition] = max(previous, term)
	return previous
}

// Stats are the coordinator's metrics.
type Stats struct {
	// The transactions that this node has decided since it started. Aborts excludes Timeouts.
	Commits, Aborts, Timeouts int64
	// The IDs that were evicted since the start, and the requests that got txn.ErrFull.
	Evictions, Rejections int64
	// The unreadable records that loads of partitions have skipped since the start.
	SkippedRecords int64

	// The rest covers the partitions that are loaded.
	Partitions int
	IDs        int
	Ongoing    int
	Ending     int   // decided transactions that lack markers
	Stalled    int   // those of them whose markers have failed for 10 s
	StateBytes int64 // approximate memory
	// Usage is the state of the fullest partition, as a fraction of the limit for new IDs.
	Usage float64
	// OldestAge is the age of the oldest ongoing transaction, or 0.
	OldestAge time.Duration
}

// Stats does not wait for the shards.
func (c *Coordinator) Stats() Stats {
	total := Stats{Commits: c.commits.Load(), Aborts: c.aborts.Load(), Timeouts: c.timeouts.Load()}
	_, total.SkippedRecords = c.runtime.Counts()
	total.Evictions = c.evictions.Load()
	total.Rejections = c.rejections.Load()

	now := c.config.Node.ClusterTime()
	limit := c.settings().NewIDBytesMax()
	for _, s := range c.runtime.Loaded() {
		stats := s.stats.Load()
		total.Partitions++
		total.IDs += stats.IDs
		total.Ongoing += stats.Ongoing
		total.Ending += stats.Ending
		total.Stalled += stats.Stalled
		total.StateBytes += stats.Bytes
		total.Usage = max(total.Usage, float64(stats.Bytes)/float64(limit))
		if stats.Ongoing > 0 {
			total.OldestAge = max(total.OldestAge, now.Sub(time.UnixMilli(int64(stats.OldestStarted))))
		}
	}
	return total
}

func (c *Coordinator) settings() txnrules.Settings {
	share := c.config.Memory.TransactionState(c.runtime.Partitions(), txnrules.StateBytesMax)
	return txnrules.Settings{
		Enabled:    c.config.Node.Topics().TransactionsEnabled(),
		TimeoutMax: c.config.TimeoutMax,
		DiskFull:   c.config.Node.DiskFull(),
		BytesMax:   max(share, txnrules.StateBytesMin),
	}
}

func (c *Coordinator) random() uint64 {
	var b [8]byte
	_, err := io.ReadFull(c.config.Random, b[:])
	invariant.Check(err == nil, "read random bytes: %v", err)
	return binary.BigEndian.Uint64(b[:])
}
