package cleaning

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/pacing"
)

// checkIntervalMin keeps a tiny log.cleaner.backoff.ms from flooding the peers with polls.
const checkIntervalMin = 50 * time.Millisecond

// Config is what a Cleaner needs. All fields but DecompressLarge are required.
type Config struct {
	Disk  Disk
	Pacer *pacing.Pacer
	// Sets returns a new slice with the node's partitions.
	Sets func() []*localreplicas.Set
	// Settings returns the effective broker settings, and must not block.
	Settings func() *settings.Values
	// Decide lets the local leaders of compacted partitions raise their targets.
	Decide func(compacted []*localreplicas.Set)
	// Random salts the key maps.
	Random          io.Reader
	DecompressLarge record.SharedDecompressor
	// Running must end before Close.
	Running context.Context
}

// Cleaner compacts the logs of a node. It has no goroutine while no topic is compacted. Its methods
// are safe for concurrent use.
type Cleaner struct {
	cfg   Config
	pool  pool
	limit pacing.Limit // log.cleaner.io.max.bytes.per.second, for all passes together
	// backoffChanged wakes runChecks. Its capacity is 1.
	backoffChanged chan struct{}

	passes, failures, read, written, running atomic.Int64

	mu sync.Mutex
	// checking is set while runChecks runs, and wanted if a topic has become compacted since its
	// last check began.
	checking, wanted bool
}

// New returns an idle Cleaner. The caller must call Close.
func New(cfg Config) *Cleaner {
	c := &Cleaner{cfg: cfg, backoffChanged: make(chan struct{}, 1)}
	c.pool.Init(cfg.Settings)
	return c
}

// Close cancels the running passes and waits for them.
func (c *Cleaner) Close() { c.pool.Close() }

// Idle reports whether no replica is being cleaned or waits for that.
func (c *Cleaner) Idle() bool { return c.pool.Idle() }

// SettingsChanged applies new broker settings. It does not block.
func (c *Cleaner) SettingsChanged() {
	c.pool.SettingsChanged()
	workqueue.Signal(c.backoffChanged)
}

// Add has a replica cleaned until nothing is due. It does not block. Each call for a replica must
// pass the same logger.
func (c *Cleaner) Add(r *partition.Replica, logger *slog.Logger) {
	c.pool.Add(replicaCleaner{owner: c, replica: r, logger: logger})
}

// StartChecks has Config.Decide called every log.cleaner.backoff.ms, until no topic is compacted.
// Call it after the localreplicas.Manager has got the settings of a compacted topic.
func (c *Cleaner) StartChecks() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.wanted = true
	if !c.checking {
		c.checking = true
		c.pool.Go(c.runChecks)
	}
}

func (c *Cleaner) runChecks() {
	for checking := true; checking; {
		if !delay.SleepUnless(c.cfg.Running, max(c.cfg.Settings().CleanerBackoff, checkIntervalMin), c.backoffChanged) {
			return
		}

		compacted := c.compacted()
		if regularThreads(c.cfg.Settings()) > 0 {
			c.cfg.Decide(compacted)
		}

		// A StartChecks during this check has started no goroutine, and relies on this one.
		c.mu.Lock()
		checking = len(compacted) > 0 || c.wanted
		c.checking = checking
		c.wanted = false
		c.mu.Unlock()
	}
}

func (c *Cleaner) compacted() []*localreplicas.Set {
	return slices.DeleteFunc(c.cfg.Sets(), func(set *localreplicas.Set) bool {
		return set.Deleted() || !set.Settings().Compaction.Compact
	})
}

// Stats describes log compaction on a node.
type Stats struct {
	// DirtyBytes is the size of the logs above their clean points, in the replicas of compacted
	// topics. Backlog is the sum of their targets minus their clean points, in offsets.
	DirtyBytes, Backlog int64
	// Passes counts the completed passes and Failures the failed ones. An interrupted pass is
	// neither.
	Passes, Failures int64
	// ReadBytes and WrittenBytes count the I/O of all passes.
	ReadBytes, WrittenBytes int64
	// Running is the number of passes in progress.
	Running int64
}

// Stats visits the replicas of all compacted topics.
func (c *Cleaner) Stats() Stats {
	v := Stats{
		Passes:       c.passes.Load(),
		Failures:     c.failures.Load(),
		ReadBytes:    c.read.Load(),
		WrittenBytes: c.written.Load(),
		Running:      c.running.Load(),
	}

	for _, set := range c.compacted() {
		for slot := range set.Slots() {
			if r := slot.Replica(); r != nil {
				s := r.Cleaning()
				v.DirtyBytes += s.DirtyBytes
				v.Backlog += int64(max(s.Target-s.CleanPoint, 0))
			}
		}
	}
	return v
}
