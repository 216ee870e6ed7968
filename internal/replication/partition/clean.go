package partition

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/cleaner"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// ErrInterrupted means that a pass ended early because the replica was closed, went offline,
// installed a snapshot, deleted the records being cleaned, or got other settings. It is not a
// failure.
var ErrInterrupted = errors.New("cleaner pass interrupted")

// ErrPostponed is an ErrInterrupted for a pass that must wait until the node's metadata is current,
// or until records reach min.compaction.lag.ms or delete.retention.ms.
var ErrPostponed = fmt.Errorf("%w: the records may not be compacted yet", ErrInterrupted)

// CleaningObserver is an optional interface of a Host.
type CleaningObserver interface {
	// CleaningDue is called on the loop goroutine when Cleaning.Due or Cleaning.ReadersWait may
	// have become true. It must not block.
	CleaningDue()
}

// Cleaning describes what a replica has left to clean.
type Cleaning struct {
	// Due means that Clean has work to do.
	Due bool
	// ReadersWait means that this replica leads and withholds records until it has cleaned.
	ReadersWait bool
	// Target is the offset up to which this replica has to clean, and CleanPoint the offset up to
	// which it is done.
	Target, CleanPoint batch.Offset
	// PendingBytes estimates the size of the log from the clean point to the target, and DirtyBytes
	// from the clean point to its end. PrefixBytes is the size of the compacted prefix.
	PendingBytes, DirtyBytes, PrefixBytes int64
}

// passes lets Close end a running pass.
type passes struct {
	running  iolock.Mutex
	closed   atomic.Bool
	eraseDue atomic.Bool // see EraseDue
}

// close returns when no pass runs, and none can start.
func (s *passes) close() {
	s.closed.Store(true)
	s.running.Lock()
	defer s.running.Unlock()
}

// Cleaning returns the replica's progress in cleaning, or the zero value if it is offline or
// closed. It does no I/O.
func (r *Replica) Cleaning() Cleaning {
	status := r.Status()
	if status.Offline != nil || r.passes.closed.Load() {
		return Cleaning{}
	}
	segments, manifest := r.log.Segments(), r.prefix.Manifest()
	goal := goalOf(&status, r.latestSettings().Compaction.Compact)
	target, cleaned := goal.Target, max(manifest.CleanPoint, status.LogStart)
	return Cleaning{
		Due: passDue(&status, manifest, goal), ReadersWait: status.Ready && status.Withholding,
		Target: target, CleanPoint: cleaned, PrefixBytes: manifest.Bytes(),
		PendingBytes: bytesBetween(segments, cleaned, target),
		DirtyBytes:   bytesBetween(segments, cleaned, segments[len(segments)-1].NextOffset),
	}
}

// reportCleaningDue tells the host of a new goal or role, once that is published.
func (r *Replica) reportCleaningDue() {
	if !r.sm.compactionChanged {
		return
	}
	r.sm.compactionChanged = false
	if observer, ok := r.host.(CleaningObserver); ok && r.sm.compaction.Target > 0 {
		observer.CleaningDue()
	}
}

// goalOf returns the goal of the applied compact entry, or what remains of it if the topic is no
// longer compacted.
//
// A compact entry cannot be taken back, and a pass can start long after it. So the entry is only a
// permission, and a replica removes records only while its current settings agree. The exception is
// the compaction mark: the leader has already removed those records, and this replica cannot serve
// the offsets below it until it has done the same.
//
// No leader sets a target above the last stable offset. But the loss of a marker reopens its
// transaction, whose records must not enter the prefix before it has ended again.
func goalOf(status *Status, compact bool) cleaner.Goal {
	goal := cleaner.Goal{Start: status.LogStart, Target: status.Compaction.Target, Floor: status.Compaction.Floor}
	if !compact {
		goal.Target, goal.Floor = status.Compaction.Mark, 0
	}
	if status.OpenTransactions > 0 {
		goal.Target, goal.Floor = min(goal.Target, status.LastStable), min(goal.Floor, status.LastStable)
	}
	return goal
}

// errFrameMissing fails a pass that cannot tell which records are aborted.
var errFrameMissing = errors.New("the log lacks the list of aborted transactions for these offsets")

// abortedIn returns cleaner.Goal.Aborted for a pass that began with a status, after a number of
// installed snapshots.
func (r *Replica) abortedIn(
	status *Status, installs uint32,
) func(from, to batch.Offset) (func(batch.Header) bool, error) {
	stable := StableLog{r, status.LastStable, status.aborted}
	return func(from, to batch.Offset) (func(batch.Header) bool, error) {
		ranges, err := stable.abortedBetween(from, to)
		if errors.Is(err, seglog.ErrOutOfRange) && from >= r.obsoleteBefore() && r.sm.installs.Load() == installs {
			err = errFrameMissing // nothing has overtaken the pass, so the next one would fail too
		}
		return ranges.Contain, err
	}
}

// passRules are the settings that limit what a pass removes. A pass ends when they change.
type passRules struct {
	compact                 bool // false while the metadata is stale
	minLag, deleteRetention time.Duration
}

func (r *Replica) passRules() passRules {
	stale := r.host.MetadataStale() // first, so that the settings are at least as new
	c := r.latestSettings().Compaction
	return passRules{compact: c.Compact && !stale, minLag: c.MinLag, deleteRetention: c.DeleteRetention}
}

// allowedGoal is goalOf with the target lowered to the first batch that is younger than the lag,
// and the tombstone floor to the first that is younger than delete.retention.ms.
func (r *Replica) allowedGoal(status *Status, manifest prefix.Manifest, rules passRules) (cleaner.Goal, error) {
	goal, now := goalOf(status, rules.compact), r.clock.Now().UnixMilli()
	var errs error
	firstYounger := func(age time.Duration, from, limit batch.Offset) batch.Offset {
		found, err := r.searchTime(from, limit, max(now-age.Milliseconds()+1, 0))
		errs = cmp.Or(errs, err)
		return min(max(found, from), limit)
	}
	if rules.minLag > 0 {
		from := max(manifest.CleanPoint, status.LogStart, status.Compaction.Mark)
		goal.Target = firstYounger(rules.minLag, from, goal.Target)

		// A record with an old timestamp may have been appended just now. Without a timeline, a
		// follower could never tell while batches arrive.
		if r.host.RecordsAppendTimes() {
			old := status.appendTimes.appendedBy(r.clock.Now(), status.HighWatermark, now-rules.minLag.Milliseconds())
			goal.Target = min(goal.Target, max(old, from))
		}
	}
	// The leader has timed the tombstone floor by log time, so a timestamp in the future must not
	// hold it up.
	from := max(manifest.Floor, status.LogStart)
	if young := firstYounger(rules.deleteRetention, from, goal.Floor); young < firstYounger(0, from, goal.Floor) {
		goal.Floor = young
	}
	return goal, errs
}

// passDue reports whether a pass has work. After a restart or an install the prefix can be ahead of
// the applied entries, whose goal is then out of date.
func passDue(status *Status, manifest prefix.Manifest, goal cleaner.Goal) bool {
	return status.Offline == nil && goal.Target > status.LogStart &&
		manifest.CleanPoint <= status.HighWatermark && cleaner.Due(manifest, goal)
}

// Clean runs one pass toward the applied target and tombstone floor on the caller's goroutine, if
// one is due. A pass may end below the target; call Clean again while Cleaning.Due is set.
// Concurrent calls run one after another, and Close waits for the current call of options.Pace.
//
// It returns ErrInterrupted, the error of the context or of options.Pace, ErrCorrupt after it has
// reported the corruption to the host, or the error of the disk. What the pass has published stays.
func (r *Replica) Clean(ctx context.Context, options cleaner.Options) (cleaner.Stats, error) {
	if r.loop == nil {
		return cleaner.Stats{}, nil
	}
	r.passes.running.Lock()
	defer r.passes.running.Unlock()
	installs, status, manifest := r.sm.installs.Load(), r.Status(), r.prefix.Manifest()
	if r.passes.closed.Load() {
		return cleaner.Stats{}, ErrInterrupted
	}
	if !r.Cleaning().Due {
		return cleaner.Stats{}, nil
	}
	rules := r.passRules()
	goal, err := r.allowedGoal(&status, manifest, rules)
	if err != nil {
		return cleaner.Stats{}, r.passError(err)
	}
	if !passDue(&status, manifest, goal) {
		return cleaner.Stats{}, ErrPostponed
	}
	// announce has the loop delete segments and wake readers as soon as the clean point has risen.
	announce := func() {
		if now := r.prefix.Manifest(); now.CleanPoint != manifest.CleanPoint {
			manifest = now
			r.loop.Post(func(time.Time) { r.sm.raft.RequestSweep() })
		}
	}
	pace := options.Pace
	options.Pace = func(read, written int) error {
		announce()
		if pace != nil {
			if err := pace(read, written); err != nil {
				return err
			}
		}
		if r.passes.closed.Load() || r.sm.installs.Load() != installs || r.offline() != nil || r.passRules() != rules {
			return ErrInterrupted
		}
		return context.Cause(ctx)
	}
	goal.Aborted = r.abortedIn(&status, installs)
	stats, err := cleaner.Run(r.prefix, r.log, goal, options)
	announce()
	if err = r.passError(err); !errors.Is(err, ErrInterrupted) && ctx.Err() == nil {
		r.loop.Post(func(time.Time) { r.sm.passFailed = err != nil })
	}
	return stats, err
}

// passError translates the result of a pass.
func (r *Replica) passError(err error) error {
	switch {
	case errors.Is(err, prefix.ErrSuperseded), errors.Is(err, seglog.ErrOutOfRange),
		errors.Is(err, ErrOutOfRange), errors.Is(err, raftgroup.ErrNotLeader): // as searchTime reports deleted records
		return fmt.Errorf("%w: %w", ErrInterrupted, err)
	case errors.Is(err, vfs.ErrSync):
		r.loop.Post(func(time.Time) { r.loop.FailSync(err) })
		return err
	}
	return r.corruptionError(err)
}
