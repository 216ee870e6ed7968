package partition

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// appendTimes holds, for segments without record timestamps, a time by which their last batch had
// been appended. The key is the segment's next offset. A published map is never changed.
//
// Kafka uses the file's modification time, with which one node's wrong clock could delete records.
// These times come from the clock entries in the log instead, and have a monotonic reading.
type appendTimes map[batch.Offset]time.Time

// untimed reports whether a segment has records, but none with a timestamp.
func untimed(s seglog.SegmentInfo) bool { return s.NextOffset > s.FirstOffset && s.MaxTimestamp < 0 }

// fill sets the missing timestamps of segments to their append times, where those are known.
func (times appendTimes) fill(now time.Time, segments []seglog.SegmentInfo) {
	for i, s := range segments {
		if at, known := times[s.NextOffset]; known && untimed(s) {
			segments[i].MaxTimestamp = max(now.UnixMilli()-now.Sub(at).Milliseconds(), 0)
		}
	}
}

// youngestAge returns the lowest age that retention or compaction compares a segment with, or a
// negative one if neither does.
func (s *Settings) youngestAge() time.Duration {
	if lag := s.Compaction.MinLag; s.Compaction.Compact && lag > 0 && (lag < s.Retention || s.Retention < 0) {
		return lag
	}
	return s.Retention
}

// findAppendTimes updates sm.appendTimes for the oldest segments, up to the first one that is
// within youngestAge. It also keeps the log time advancing on an idle partition, so that a restart
// or failover does not reset the age of segments without timestamps.
func (sm *stateMachine) findAppendTimes(now time.Time, segments []seglog.SegmentInfo) {
	youngest := sm.settings.youngestAge()
	if youngest < 0 || !slices.ContainsFunc(segments, untimed) {
		sm.appendTimes = nil
		return
	}
	times, interval := appendTimes{}, sm.settings.clockInterval()
	for _, s := range segments {
		age := time.UnixMilli(now.UnixMilli()).Sub(time.UnixMilli(s.MaxTimestamp))
		if untimed(s) {
			at, known := sm.appendTimes[s.NextOffset]
			if !known {
				if at, known = sm.findAppendTime(now, s.NextOffset); !known {
					break
				}
			}
			times[s.NextOffset], age = at, now.Sub(at)
			if age == 0 {
				interval = 0 // the batch needs a clock entry after it
			}
		}
		if age <= youngest {
			break
		}
	}
	sm.appendTimes = times
	if sm.pending.Clock() == sm.table.Clock() && !sm.host.MetadataStale() { // on a full disk, at most one entry waits
		sm.stageClock(now, interval)
		sm.proposeStaged()
	}
}

// findAppendTime returns a time by which the batches below next had been appended: that of the
// first clock entry after them, or now. It returns false if they are not committed or the log
// cannot be read, which keeps the segment.
func (sm *stateMachine) findAppendTime(now time.Time, next batch.Offset) (time.Time, bool) {
	if next > sm.highWatermark {
		return time.Time{}, false
	}
	e, err := sm.raft.Log().Segments().FindFrame(seglog.KindClock, next, sm.raft.Applied())
	switch {
	case errors.Is(err, seglog.ErrNoFrame):
		return now, true
	case err != nil:
		sm.logger.Warn("failed to find the append time of a segment; keeping it",
			"next_offset", int64(next), "error", err)
		return time.Time{}, false
	}
	age := sm.logTime(now) - int64(binary.BigEndian.Uint64(e.Data)) // applied, so well formed
	return now.Add(-time.Duration(age) * time.Millisecond), true
}
