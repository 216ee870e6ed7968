package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/mirror/difference"
)

// checkpointer makes the checkpoints of a Copier.
type checkpointer struct {
	clusters
	cfg      Config
	flow     *flow
	comparer *comparer

	survey    *survey           // the latest; nil until both clusters have responded
	obstacles map[string]string // the logged ones, by topic
	// pending is the oldest cut that the mirrors have not reached. Under load, a copier that is
	// more than one interval behind would never reach the newest.
	pending  *cut
	warned   bool      // a fault was logged since the last checkpoint
	lastRead time.Time // when the cut of the last checkpoint began

	differences []difference.Difference // those that the latest comparison has left
	compared    bool                    // there has been a comparison
	keysFailed  bool                    // the latest one could not compare all idempotency keys
	losses      losses                  // of the current attempt; nil if it has compared none
	others      otherMirrors
	unsettled   *completed // see settle

	mu       sync.Mutex
	progress Progress // without what the flow knows
	warnings map[topicPartition]string
}

func (c *checkpointer) status() (Progress, map[topicPartition]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.progress, c.warnings
}

func (c *checkpointer) run(ctx context.Context) error {
	for {
		tick, cancel := context.WithTimeout(ctx, c.cfg.Interval)
		done, err := c.attempt(ctx, tick)

		// Only the first contact with the clusters can end the copier. Later errors are retried.
		if is[misconfigured](err) && c.survey == nil {
			cancel()
			return err
		}
		if ctx.Err() == nil {
			c.finish(ctx, done, err)
		}

		<-tick.Done()
		cancel()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// completed is a cut whose records and offsets are all on the destination.
type completed struct {
	*cut
	groups []groupChange // those with offsets
}

// attempt does the first five steps of a checkpoint. It waits for the mirrors until tick ends.
func (c *checkpointer) attempt(ctx, tick context.Context) (*completed, error) {
	c.losses = nil
	latest, err := c.takeCut(ctx)
	if err != nil {
		c.others = otherMirrors{}
		return nil, err
	}
	if latest.storedErr == nil {
		c.losses = latest.comparison.losses
	}

	if c.pending != nil && !c.pending.reachable(latest) {
		c.pending = nil
	}

	reached := c.await(tick, latest)

	// The flow's ends are too high if the destination has lost records, so the destination must
	// confirm them.
	logs := c.readMirrors(ctx, latest.partitions)
	if reached != nil && (!logs.reach(reached) || c.losses.predate(latest.copied, c.flow.snapshot())) {
		reached = nil
	}

	if reached != nil {
		c.pending = nil
	}
	if c.pending == nil && reached != latest && latest.incomplete == nil {
		c.pending = latest
	}

	trusted, resolveErr := c.resolve(ctx, latest)
	trim := func(k *cut, groups []groupChange) error {
		if !trusted {
			return nil
		}
		return c.trim(ctx, k, logs, groups)
	}

	if reached == nil {
		// Deleting records is what clears a full disk.
		trimErr := trim(latest, c.compareGroups(ctx, latest.groups, latest.ends))
		return nil, cmp.Or(latest.incomplete, c.explainWait(latest, logs, resolveErr), trimErr)
	}

	// The groups come first, because trim stops at the offsets of those that were not copied.
	groups := c.compareGroups(ctx, reached.groups, reached.ends)
	c.losses.notePassed(groups, c.cfg.Logger)
	groupErr := c.copyGroups(ctx, reached, groups, latest.groups.onDestination, trusted)
	trimErr := trim(reached, groups)
	if err := cmp.Or(latest.incomplete, reached.fault, groupErr, resolveErr, trimErr); err != nil {
		return nil, err
	}

	copied := slices.DeleteFunc(groups, func(g groupChange) bool { return len(g.wanted) == 0 })
	return &completed{cut: reached, groups: copied}, nil
}

// await returns the latest cut as soon as the flow has reached it. Once tick has ended, it settles
// for the pending one, or returns nil.
func (c *checkpointer) await(tick context.Context, latest *cut) *cut {
	for latest.incomplete == nil {
		if c.flow.all(latest.partitions, latest.reachedBy) {
			return latest
		}
		if !delay.Sleep(tick, max(c.cfg.Interval/250, time.Millisecond)) {
			break
		}
	}

	if c.pending != nil && c.flow.all(c.pending.partitions, c.pending.reachedBy) {
		return c.pending
	}
	return nil
}

// mirrorLogs are the offsets of mirrors, as the destination reports them.
type mirrorLogs struct {
	metadata     metadata
	starts, ends positions
	err          error // the first
}

func (c *cluster) readLogs(ctx context.Context, partitions []topicPartition) (logs mirrorLogs) {
	logs.metadata, logs.err = c.metadata(ctx, partitions...)
	if logs.err != nil {
		return logs
	}

	logs.starts = c.offsets(ctx, logs.metadata, partitions, adminclient.LogStart)
	logs.ends = c.offsets(ctx, logs.metadata, partitions, adminclient.LogEnd)
	logs.err = cmp.Or(firstError(partitions, logs.starts), firstError(partitions, logs.ends))
	return logs
}

func (l mirrorLogs) reach(k *cut) bool {
	return l.err == nil && !slices.ContainsFunc(k.partitions, func(at topicPartition) bool {
		return l.ends[at].Value.offset < k.ends[at].Value.offset
	})
}

// readMirrors also restarts the partitions whose mirrors have lost records, for example in a
// restore. Their streams would not notice before the source has new ones.
func (c *checkpointer) readMirrors(ctx context.Context, partitions []topicPartition) mirrorLogs {
	// The flow's ends are read first. Read later, they could exceed those of a mirror that has lost
	// nothing.
	before := c.flow.snapshot()
	logs := c.destination.readLogs(ctx, partitions)

	for at, end := range logs.ends {
		p, tracked := before.partitions[at]
		if tracked && end.Err == nil && end.Value.offset < p.end {
			c.flow.restart(at, end.Value.offset)
		}
	}
	return logs
}

// waiting means that the mirrors only need more time.
type waiting struct{ error }

// explainWait returns the most serious reason why the mirrors have not reached a cut.
func (c *checkpointer) explainWait(k *cut, logs mirrorLogs, resolveErr error) error {
	state := c.flow.snapshot()
	var stopped, failing, undecided []error
	var lag batch.Offset

	for _, at := range k.partitions {
		p := state.partitions[at]
		end := k.ends[at].Value.offset
		atOpenTransaction := p.lastStable >= 0 && p.end >= p.lastStable && p.lastStable < min(end, p.sourceEnd)

		switch {
		case isObstacle(p.fault):
			stopped = append(stopped, stoppedError(&p))
		case p.fault != nil:
			failing = append(failing, fmt.Errorf("%v: %w", at, p.fault))
		case atOpenTransaction:
			undecided = append(undecided, fmt.Errorf("%v: a transaction is open on the source at offset %d", at, p.lastStable))
		default:
			lag += max(end-max(p.end, k.starts[at].Value.offset), 0)
		}
	}

	wait := cmp.Or(summarize(undecided, "partition"), fmt.Errorf("catching up: %d offsets behind the source", lag))
	if is[waiting](resolveErr) {
		resolveErr = nil // the backlog says more
	}
	return cmp.Or(summarize(stopped, "partition"), summarize(failing, "partition"), logs.err, k.fault, resolveErr, error(waiting{wait}))
}

func stoppedError(p *partition) error { return fmt.Errorf("%v is stopped: %w", p.at, p.fault) }

// trim raises the mirrors' log start offsets to those of a cut. It stops at a mirror's end, at the
// records that the source has given up, and at the current offsets of groups, which are those that are
// older than the cut.
func (c *checkpointer) trim(ctx context.Context, k *cut, logs mirrorLogs, groups []groupChange) error {
	if k.groups.destinationErr != nil || slices.ContainsFunc(groups, func(g groupChange) bool { return g.unknown }) {
		return nil // that is the checkpoint's fault already
	}

	state := c.flow.snapshot()
	starts := make(map[topicPartition]batch.Offset)
	for at, start := range k.starts {
		p, tracked := state.partitions[at]
		known := start.Err == nil && logs.starts.Known(at) != nil && logs.ends.Known(at) != nil && c.losses[at] != nil
		if tracked && known && k.follows(&p) {
			starts[at] = min(c.losses.trimmed(at, start.Value.offset), p.end, logs.ends[at].Value.offset)
		}
	}

	for _, g := range groups {
		for at, committed := range g.current {
			if start, ok := starts[at]; ok && committed.offset >= logs.starts[at].Value.offset {
				starts[at] = min(start, committed.offset)
			}
		}
	}

	for at, start := range starts {
		starts[at] = min(start, c.earliestRewind(k, at, groups))
	}

	// A deletion below a mirror's log start offset still narrows its own lost range.
	maps.DeleteFunc(starts, func(at topicPartition, start batch.Offset) bool {
		return start <= c.losses[at].mirror.Lost.DeletedBelow(logs.starts[at].Value.offset)
	})
	return c.destination.deleteRecords(ctx, logs.metadata, starts)
}

// finish does the last step of a checkpoint, and publishes the outcome.
func (c *checkpointer) finish(ctx context.Context, done *completed, fault error) {
	warnings, err := c.record(ctx, done, fault)
	fault = cmp.Or(fault, err)
	if ctx.Err() != nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if warnings != nil {
		c.warnings = warnings
	}

	if fault != nil {
		if fault.Error() != c.progress.Fault && !is[waiting](fault) {
			c.cfg.Logger.Warn("checkpoint is held back", "error", fault)
			c.warned = true
		}
		c.progress.Fault = fault.Error()
		return
	}

	if c.progress.Checkpoints == 0 || c.warned {
		c.warned = false
		c.cfg.Logger.Info("checkpoint completed", "checkpoint", done.time, "partitions", len(done.partitions), "groups", len(done.groups))
	}
	c.progress.Checkpoints++
	c.lastRead = done.time
	c.progress.Checkpoint = done.oldestTime()
	c.progress.Groups = len(done.groups)
	c.progress.Fault = ""
}
