package partition

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file proposes and applies the compact entry. compactionrules.go decides what it holds.

const (
	// defaultLagMax is what a Settings.LagMax of 0 means.
	defaultLagMax = 30 * time.Second
	// maxRoleDelay bounds how long a replica serves reads after it has left the ISR or was deposed.
	// The election timeout and the node's metadata lease are both shorter.
	maxRoleDelay = 10 * time.Second
)

// compactionCheck is the argument of a scheduled taskCompact.
type compactionCheck struct {
	limit                     batch.Offset
	deleteRetention           time.Duration
	oldestDirty, oldestActive int64 // as in compactionInput
}

// ApplyCompaction has a leader apply the rules of log compaction: it rolls the active segment by
// age, raises the target to at most limit, sets the compaction mark, and raises the tombstone floor
// once the compaction mark is as old as both deleteRetention and its own delete.retention.ms. The
// caller derives limit from a LogExtent. A call that finds nothing to do writes nothing and wakes
// no other replica.
//
// With a finite max.compaction.lag.ms it reads two batch headers. It does not wait for the result.
func (r *Replica) ApplyCompaction(limit batch.Offset, deleteRetention time.Duration) {
	status := r.Status()
	if !status.Ready {
		return
	}
	check := &compactionCheck{
		limit:           limit,
		deleteRetention: deleteRetention,
		oldestDirty:     math.MaxInt64,
		oldestActive:    math.MaxInt64,
	}
	if c := r.latestSettings().Compaction; c.Compact && c.MaxLag.Milliseconds() <= r.clock.Now().UnixMilli() {
		dirty := max(status.Compaction.Target, status.LogStart)
		check.oldestDirty = r.timestampAt(dirty, status.HighWatermark)
		check.oldestActive = r.timestampAt(max(dirty, r.log.ActiveOffset()), status.HighWatermark)
	}
	r.args.mu.Lock()
	r.args.compaction = check
	r.args.mu.Unlock()
	r.ScheduleMaintenance(taskCompact)
}

// timestampAt returns the largest timestamp of the log's batch at offset, or math.MaxInt64 if that
// is not below high or cannot be read.
func (r *Replica) timestampAt(offset, high batch.Offset) int64 {
	if offset >= high {
		return math.MaxInt64
	}
	timestamp, err := r.log.NewestTime(offset, offset+1)
	if err != nil {
		_ = r.readError(offset, err) // reports corruption; the next check reads again
		return math.MaxInt64
	}
	return timestamp
}

// checkCompaction acts on decideCompaction. One compact entry is in flight at a time, so every
// decision starts from the applied state.
func (sm *stateMachine) checkCompaction(now time.Time, check compactionCheck) {
	if !sm.raft.Ready() || sm.commandInFlight(seglog.KindCompact) {
		return
	}
	runs, manifest := storedRuns(sm.raft.Log())
	sm.appendTimes.date(now, sm.highWatermark, runs)

	in := compactionInput{
		settings:     sm.settings.Compaction,
		applied:      sm.compaction,
		wall:         now.UnixMilli(),
		logTime:      sm.logTime(now),
		segments:     runs[len(manifest.Files):],
		logStart:     sm.LogStart(),
		lastStable:   sm.lastStable(),
		limit:        check.limit,
		needed:       sm.raft.NeededCleanPoint(),
		oldestDirty:  check.oldestDirty,
		oldestActive: check.oldestActive,
		cleanPoint:   manifest.CleanPoint,
		prefixBytes:  manifest.Bytes(),
		tombstones: manifest.Floor >= sm.compaction.Floor &&
			slices.ContainsFunc(manifest.Files, func(f prefix.File) bool { return f.OldestTombstone >= 0 }),
	}
	in.settings.Compact = in.settings.Compact && !sm.host.MetadataStale()
	in.settings.DeleteRetention = max(in.settings.DeleteRetention, check.deleteRetention)
	if sm.raft.IsReplicated() {
		in.staleness = cmp.Or(sm.settings.LagMax, defaultLagMax) + maxRoleDelay
	}
	d := decideCompaction(in)
	if active := runs[len(runs)-1]; active.First <= sm.raft.Applied() && (d.roll || sm.rollDue(now, active)) {
		sm.raft.RequestRoll()
	}
	if d.next.Target > sm.compaction.Target && sm.awaitDigests(d.next.Target) {
		sm.digestJob.compaction = &check
		return
	}
	switch {
	case d.newMark:
		sm.stageClock(now, 0)
		d.next.MarkTime = sm.pending.Clock()
	case d.clockInterval > 0 && sm.pending.Clock() == sm.table.Clock(): // on a full disk, at most one entry waits
		sm.stageClock(now, d.clockInterval)
	}
	sm.proposeCompaction(d.next)
}

// proposeLowerCompactionMark lets a new leader serve the offsets that it withholds but whose
// tombstones still exist.
func (sm *stateMachine) proposeLowerCompactionMark(time.Time) {
	if sm.raft.Ready() && !sm.commandInFlight(seglog.KindCompact) {
		sm.proposeCompaction(lowerCompactionMark(sm.compaction, sm.cleaned()))
	}
}

// proposeCompaction proposes next, unless it is the applied state, after any staged entries.
func (sm *stateMachine) proposeCompaction(next sections.Compaction) {
	if next != sm.compaction {
		sm.stageCommand(compactCommand{next})
	}
	sm.proposeStaged()
}

// compactCommand sets the compaction target, the compaction mark and the tombstone floor.
type compactCommand struct{ sections.Compaction }

func decodeCompact(payload []byte) (command, error) {
	c, err := sections.ParseCompaction(payload)
	if err != nil {
		return nil, errPayload
	}
	return compactCommand{c}, nil
}

func (compactCommand) kind() seglog.Kind { return seglog.KindCompact }

func (c compactCommand) appendTo(dst []byte) []byte { return c.AppendTo(dst) }

func (compactCommand) addToPending(*stateMachine) {}

func (c compactCommand) apply(sm *stateMachine, _ time.Time) error {
	if old := sm.compaction; c.Floor < old.Floor || c.Mark < c.Floor || c.Target < max(c.Mark, old.Target) ||
		c.Target > sm.highWatermark {
		return &MismatchError{
			Detail: fmt.Sprintf("compaction %+v after %+v at the high watermark %d",
				c.Compaction, old, sm.highWatermark),
		}
	}
	sm.compaction, sm.compactionChanged = c.Compaction, true
	// A segment can be deleted only when the clean point has passed its end.
	if sm.raft.Log().Segments().ActiveOffset() < c.Target {
		sm.raft.RequestRoll()
	}
	return nil
}

// cleaned returns the offset below which this replica serves no record that a pass would remove.
func (sm *stateMachine) cleaned() batch.Offset {
	return max(sm.raft.Log().Prefix().Manifest().CleanPoint, sm.LogStart())
}

// withholding reports whether reads below the compaction mark must return nothing, because this
// replica has not cleaned up to there.
func (sm *stateMachine) withholding() bool {
	return sm.compaction.Mark > 0 && sm.cleaned() < sm.compaction.Mark
}

// stuckBelowTombstoneFloor reports whether this replica cannot expect to serve its withheld offsets
// soon. A leader can lower the compaction mark, but not below the tombstone floor, so it then
// leaves leadership to another replica.
func (sm *stateMachine) stuckBelowTombstoneFloor() bool {
	return sm.passFailed && sm.cleaned() < sm.compaction.Floor
}

// storedRuns describes a log's prefix files as segments, followed by the segments that have records
// above the clean point, and always the active one.
func storedRuns(log *raftlog.Log) ([]seglog.SegmentInfo, prefix.Manifest) {
	segments := log.Segments().Segments() // first, since they go only after the manifest has changed
	manifest := log.Prefix().Manifest()
	if manifest.CleanPoint == 0 {
		return segments, manifest
	}
	for len(segments) > 1 && segments[0].NextOffset <= manifest.CleanPoint {
		segments = segments[1:]
	}
	runs := make([]seglog.SegmentInfo, 0, len(manifest.Files)+len(segments))
	for _, f := range manifest.Files {
		runs = append(runs, seglog.SegmentInfo{
			FirstOffset:  f.First,
			NextOffset:   f.Next,
			Bytes:        f.Bytes,
			MaxTimestamp: f.MaxTimestamp,
		})
	}
	return append(runs, segments...), manifest
}
