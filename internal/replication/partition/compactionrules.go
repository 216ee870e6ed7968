package partition

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file holds the leader's rules for log compaction, as pure functions. The leader raises the
// compaction target in a compact entry, and each replica then cleans its own files up to there, at
// its own pace (clean.go). A pass drops the older values of each key, but keeps tombstones at
// first.
//
// A consumer that has read a key's value must also get its tombstone. Suppose that the value is at
// offset 10 and the tombstone at 90. A consumer could read offset 10 from a slow replica, move to
// one that has dropped both, and keep the key forever. Tombstones are therefore removed in two
// steps:
//
//  1. The leader sets the compaction mark to its clean point, say 100. A replica that has not
//     cleaned up to 100 serves nothing below it, so no further consumer gets the value.
//  2. After delete.retention.ms of log time, plus the time for which a replica may serve without
//     knowing the compaction mark (at most delete.retention.ms again), the leader raises the
//     tombstone floor to 100. Each replica's next pass drops the tombstones below it.
//
// A consumer that reaches the log end within delete.retention.ms of its start thus misses no
// deletion. A new leader that has cleaned only up to 60 lowers the compaction mark to 60, so that
// it can serve reads, but never below the tombstone floor.

// While a compaction mark waits, a clock entry is written at least every maxMarkClockInterval,
// since a restart or failover loses the log time after the latest one.
const (
	minMarkClockInterval = time.Second
	maxMarkClockInterval = 10 * time.Minute
)

// compactionInput is what a leader decides on.
type compactionInput struct {
	settings Compaction
	applied  sections.Compaction
	// wall is the leader's clock in Unix milliseconds, and logTime the partition's time.
	wall, logTime int64
	// staleness is how long another replica may serve reads without having applied a new compaction
	// mark.
	staleness time.Duration

	segments []seglog.SegmentInfo
	// No target passes lastStable, since a pass must know which records are aborted.
	logStart, lastStable batch.Offset
	// limit is the highest target that the other nodes allow.
	limit batch.Offset
	// needed is the clean point without which a follower cannot get a snapshot, or 0.
	needed batch.Offset
	// oldestDirty is the timestamp of the first batch from the target on, and oldestActive that of
	// the active segment's first batch.
	oldestDirty, oldestActive int64

	// The leader's own prefix. tombstones means that it has cleaned up to the tombstone floor and
	// still holds a tombstone.
	cleanPoint  batch.Offset
	prefixBytes int64
	tombstones  bool
}

// compactionDecision is what a leader does next.
type compactionDecision struct {
	// next is proposed if it differs from the applied state.
	next sections.Compaction
	// newMark means that next needs a clock entry before it, whose time becomes its MarkTime.
	newMark bool
	// clockInterval, if not 0, is the age at which the latest clock entry needs a successor.
	clockInterval time.Duration
	roll          bool
}

// decideCompaction applies all rules.
func decideCompaction(in compactionInput) compactionDecision {
	d := compactionDecision{next: lowerCompactionMark(in.applied, max(in.cleanPoint, in.logStart))}
	if !in.settings.Compact {
		return d
	}
	active := in.segments[len(in.segments)-1]
	d.roll = active.NextOffset > max(active.FirstOffset, in.dirtyStart()) && in.overdue(in.oldestActive)
	d.next.Target = in.target()

	retention := in.settings.DeleteRetention
	switch waited := in.logTime - d.next.MarkTime; {
	case d.next.Mark == d.next.Floor:
		// After a forced recovery the clean point can be above the applied target.
		if mark := min(in.cleanPoint, in.lastStable); in.tombstones && mark > d.next.Mark {
			d.next.Mark, d.next.Target, d.newMark = mark, max(d.next.Target, mark), true
		}
	// The staleness is capped so that a short retention, as in tests of applications, stays short.
	case waited >= retention.Milliseconds()+min(retention, in.staleness).Milliseconds():
		d.next.Floor, d.next.MarkTime = d.next.Mark, 0
	default:
		d.clockInterval = min(max(retention/4, minMarkClockInterval), maxMarkClockInterval)
	}
	return d
}

// lowerCompactionMark returns c with the compaction mark lowered to cleaned, the offset up to which
// the leader has cleaned, but not below the tombstone floor. The lower mark keeps its time: since
// then, no reader has got a value that a tombstone below it replaces.
func lowerCompactionMark(c sections.Compaction, cleaned batch.Offset) sections.Compaction {
	c.Mark = max(min(c.Mark, cleaned), c.Floor)
	if c.Mark == c.Floor {
		c.MarkTime = 0
	}
	return c
}

// dirtyStart returns the first offset that no replica has been told to clean.
func (in compactionInput) dirtyStart() batch.Offset { return max(in.applied.Target, in.logStart) }

// target returns the end of the cleanable segments if they exceed the dirty ratio, hold a record
// beyond max.compaction.lag.ms or hold up a snapshot, and otherwise the applied target.
func (in compactionInput) target() batch.Offset {
	from := in.dirtyStart()
	end := in.settings.cleanableBefore(in.wall, in.segments, from, min(in.lastStable, in.limit))
	if end <= from {
		return in.applied.Target
	}
	dirty := bytesBetween(in.segments, from, end)
	clean := in.prefixBytes + bytesBetween(in.segments, max(in.cleanPoint, in.logStart), from)
	due := float64(dirty) > in.settings.MinDirtyRatio*float64(clean+dirty) || in.overdue(in.oldestDirty) || in.needed > from
	for _, s := range in.segments { // the first batch may be newer than later ones
		due = due || s.NextOffset > max(s.FirstOffset, from) && s.NextOffset <= end && in.overdue(s.MaxTimestamp)
	}
	if !due {
		return in.applied.Target
	}
	return end
}

// overdue reports whether a record with this timestamp has reached max.compaction.lag.ms.
func (in compactionInput) overdue(timestamp int64) bool {
	return timestamp <= in.wall-in.settings.MaxLag.Milliseconds()
}

// cleanableBefore returns the end of the sealed segments, from offset from up to limit, whose
// records have all reached min.compaction.lag.ms at wall, in Unix milliseconds. It returns 0 if
// there is none. A segment whose timestamp is unknown reaches no lag but 0.
func (c Compaction) cleanableBefore(wall int64, segments []seglog.SegmentInfo, from, limit batch.Offset) (end batch.Offset) {
	if !c.Compact {
		return 0
	}
	for _, s := range segments[:len(segments)-1] {
		if s.NextOffset <= max(s.FirstOffset, from) {
			continue
		}
		young := c.MinLag > 0 && (s.MaxTimestamp < 0 || s.MaxTimestamp > wall-c.MinLag.Milliseconds())
		if young || s.NextOffset > limit {
			break
		}
		end = s.NextOffset
	}
	return end
}

// bytesBetween estimates the size of the records in [from, to). A segment that lies partly in the
// range counts by its fraction of the offsets.
func bytesBetween(segments []seglog.SegmentInfo, from, to batch.Offset) (bytes int64) {
	for _, s := range segments {
		if within := min(s.NextOffset, to) - max(s.FirstOffset, from); within > 0 {
			bytes += int64(float64(within) / float64(s.NextOffset-s.FirstOffset) * float64(s.Bytes))
		}
	}
	return bytes
}
