package node

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/cleanerpool"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/cleaner"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// The size of new prefix files. It is below the maximum only on a disk without room for two.
	prefixFileBytesMin, prefixFileBytesMax = 64 << 10, 64 << 20
	// A pass yields the CPU after each step of at most cleanStepBytes. Under a rate limit a step
	// also takes at most 1/cleanStepsPerSecond, so that a closing replica never waits long.
	cleanStepBytes, cleanStepsPerSecond = 256 << 10, 20
	// After at least workBeforeRest a pass rests as long as it has worked, up to restMax. A pass
	// that saturated the disk or a CPU would make produce requests queue for it.
	workBeforeRest, restMax = 2 * time.Millisecond, 100 * time.Millisecond
	// A pass leaves a share of its room to other writes, and at least a share of the free space
	// floor. The files that a failed pass has published stay, so a share of the room alone would
	// shrink with every retry.
	roomKeptDivisor, freeSpaceFloorDivisor = 8, 4
	// stepCostMax limits the time that a step is charged under the rate limit. Only a step that was
	// sized before the rate was lowered can cost more.
	stepCostMax = time.Second
)

// CleanerStats describes log compaction on a node.
type CleanerStats struct {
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

// cleaning is the state of log compaction on a node.
type cleaning struct {
	node *Node

	pool cleanerpool.Pool
	// backoffChanged wakes runCompactionChecks. Its capacity is 1.
	backoffChanged chan struct{}

	passes, failures, read, written, running atomic.Int64

	mu sync.Mutex
	// deciding is set while runCompactionChecks runs, and wanted if a topic has become compacted
	// since its last check began.
	deciding, wanted bool
	// paidUntil is when log.cleaner.io.max.bytes.per.second allows the I/O so far.
	paidUntil time.Time
}

func (c *cleaning) init(current func() *settings.Values) {
	c.pool.Init(current)
	c.backoffChanged = make(chan struct{}, 1)
}

// settingsChanged applies new broker settings.
func (c *cleaning) settingsChanged() {
	c.pool.SettingsChanged()
	workqueue.Signal(c.backoffChanged)
}

// replicaCleaner runs the passes of one replica.
type replicaCleaner struct {
	node    *Node
	replica *partition.Replica
	events  *slog.Logger
}

// CleaningDue implements partition.CleaningObserver.
func (h *host) CleaningDue() {
	if r := h.partition.Load(); r != nil { // or else setPartition follows
		h.node.cleaning.pool.Add(replicaCleaner{h.node, r, h.events})
	}
}

// setPartition gives the host its opened replica, which may have called CleaningDue already.
func (h *host) setPartition(r *partition.Replica) {
	h.partition.Store(r)
	if r.Cleaning().Due {
		h.CleaningDue()
	}
}

func (c replicaCleaner) Logger() *slog.Logger { return c.events }

func (c replicaCleaner) State() partition.Cleaning { return c.replica.Cleaning() }

func (c replicaCleaner) Clean(ctx context.Context, mapBytes int64) error {
	n, began := c.node, monotonic.Now()
	n.cleaning.running.Add(1)
	defer n.cleaning.running.Add(-1)
	pace := n.cleaning.newPassPace()
	o := cleaner.Options{
		MapBytes: mapBytes, FileBytes: min(max((pace.room-pace.kept)/2, prefixFileBytesMin), prefixFileBytesMax),
		DecompressLarge: n.cfg.DecompressLarge,
		StepBytes:       func() int { return int(min(n.settings().CleanerRate/cleanStepsPerSecond+1, cleanStepBytes)) },
		Pace: func(read, written int) error {
			if err := pace.step(ctx, int64(written)); err != nil {
				return err
			}
			paused := monotonic.Now()
			err := n.cleaning.pacePass(ctx, read, written)
			pace.rested = pace.rested.Add(monotonic.Since(paused))
			return err
		},
	}
	_, err := io.ReadFull(n.env.Random, o.Salt[:])
	var stats cleaner.Stats
	if err == nil {
		stats, err = c.replica.Clean(ctx, o)
	}
	if cleanerpool.IsFailure(err) {
		n.cleaning.failures.Add(1)
	} else if err == nil {
		n.cleaning.passes.Add(1)
		c.events.Debug("compacted partition", "clean_point", stats.CleanPoint, "keys", stats.Keys,
			"read_bytes", stats.ReadBytes, "written_bytes", stats.WrittenBytes, "duration", monotonic.Since(began))
	}
	c.eraseIfDue()
	return err
}

// passPace keeps one cleaner pass or key merge from saturating or filling the disk.
type passPace struct {
	node *Node
	// room is roomForPass at the start, of which kept is left to other writes.
	room, kept int64
	rested     time.Time
}

func (c *cleaning) newPassPace() *passPace {
	room := max(c.roomForPass(), 0)
	return &passPace{node: c.node, room: room, kept: max(room/roomKeptDivisor, c.node.space.Floor()/freeSpaceFloorDivisor), rested: monotonic.Now()}
}

// step claims the space for written bytes, and rests if that is due.
func (p *passPace) step(ctx context.Context, written int64) error {
	if err := p.node.cleaning.claimForPass(written, p.kept); err != nil {
		return err
	}
	if worked := monotonic.Since(p.rested); worked >= workBeforeRest {
		pausePass(ctx, min(worked, restMax))
		p.rested = monotonic.Now()
	}
	return nil
}

// roomForPass returns the bytes that passes may write. They never take the disk below the low-water
// mark, which would stop all producers. Once it is there they may go on to the free space floor,
// because they may be the only way to free space, but they never touch a released reserve.
func (c *cleaning) roomForPass() int64 {
	if c.node.space.Full() {
		return c.node.space.Headroom()
	}
	return min(c.node.space.Room(), c.node.space.Headroom())
}

// claimForPass admits a write of a pass if it leaves kept bytes of roomForPass.
func (c *cleaning) claimForPass(bytes, kept int64) error {
	if bytes == 0 {
		return nil
	}
	if c.roomForPass()-bytes < kept || !c.node.space.Claim(bytes) {
		return fmt.Errorf("no room for a rewritten file: %w", vfs.ErrDiskFull)
	}
	c.node.space.Spend(bytes)
	return nil
}

// pacePass counts a step of a pass, and waits until all passes together are within their rate.
func (c *cleaning) pacePass(ctx context.Context, read, written int) error {
	c.read.Add(int64(read))
	c.written.Add(int64(written))
	runtime.Gosched() // requests must not wait until the scheduler preempts a pass
	rate := c.node.settings().CleanerRate
	if rate == settings.Unthrottled {
		return ctx.Err()
	}
	now := monotonic.Now()
	c.mu.Lock()
	if earliest := now.Add(-time.Second / cleanStepsPerSecond); c.paidUntil.Before(earliest) {
		c.paidUntil = earliest // idle time gives credit for at most one step
	}
	c.paidUntil = c.paidUntil.Add(min(time.Duration(read+written)*time.Second/time.Duration(rate), stepCostMax))
	wait := c.paidUntil.Sub(now)
	c.mu.Unlock()
	if wait > 0 {
		pausePass(ctx, wait)
	}
	return ctx.Err()
}

func pausePass(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

func (c *cleaning) stats() CleanerStats {
	v := CleanerStats{
		Passes: c.passes.Load(), Failures: c.failures.Load(), ReadBytes: c.read.Load(), WrittenBytes: c.written.Load(),
		Running: c.running.Load(),
	}
	for _, set := range c.compactedTopics() {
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

// compactionCheckIntervalMin keeps a tiny log.cleaner.backoff.ms from flooding the peers with
// polls.
const compactionCheckIntervalMin = 50 * time.Millisecond

// startCompactionChecks starts runCompactionChecks unless it runs. Call it after the placer has got
// the settings of a compacted topic.
func (c *cleaning) startCompactionChecks() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wanted = true
	if !c.deciding {
		c.deciding = true
		c.pool.Go(c.runCompactionChecks)
	}
}

// runCompactionChecks calls applyCompaction every log.cleaner.backoff.ms, until no topic is
// compacted or the node is closed.
func (c *cleaning) runCompactionChecks() {
	for deciding := true; deciding; {
		select {
		case <-c.node.running.Done():
			return
		case <-c.backoffChanged:
		case <-time.After(max(c.node.settings().CleanerBackoff, compactionCheckIntervalMin)):
		}
		topics := c.compactedTopics()
		if c.node.ready.Load() && cleanerpool.Threads(c.node.settings()) > 0 {
			c.applyCompaction(topics)
		}
		c.mu.Lock()
		deciding = len(topics) > 0 || c.wanted
		c.deciding, c.wanted = deciding, false
		c.mu.Unlock()
	}
}

func (c *cleaning) compactedTopics() []*placer.Set {
	return slices.DeleteFunc(c.node.placer.Sets(), func(set *placer.Set) bool {
		return set.Deleted() || !set.Settings().Compaction.Compact
	})
}

// applyCompaction lets the local leaders raise their targets and tombstone floors, as far as a poll
// allows. As in applyRetention, the logs are read before the metadata is confirmed.
func (c *cleaning) applyCompaction(topics []*placer.Set) {
	var led []ledPartition
	for _, set := range topics {
		for slot := range set.Slots() {
			if r := slot.Replica(); r != nil {
				if extent, leads := r.Extent(); leads {
					led = append(led, ledPartition{set.Topic().ID, slot.Index(), r, extent})
				}
			}
		}
	}
	if len(led) == 0 {
		return
	}
	p, err := c.node.takePoll(c.node.running)
	if err != nil {
		c.node.env.Logger.Debug("compaction check skipped", "error", err)
		return
	}
	for _, l := range led {
		topic, exists := p.view.ByID(l.topic)
		if !exists || slices.Contains(eachNodeFor(p, topic, func(s *partition.Settings) bool { return s.Compaction.Compact }), false) {
			continue
		}
		if now, ok := p.now(c.node.deciders(p, topic, l.index)); ok {
			limits := eachNodeFor(p, topic, func(s *partition.Settings) batch.Offset { return l.extent.CleanableBefore(s, now) })
			retentions := eachNodeFor(p, topic, func(s *partition.Settings) time.Duration { return s.Compaction.DeleteRetention })
			l.replica.ApplyCompaction(slices.Min(limits), slices.Max(retentions))
		}
	}
}
