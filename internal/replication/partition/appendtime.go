package partition

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/appendtimes"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A record's age counts from the later of its timestamp and its append. A payment that is dated
// last month, or whose sender has a wrong clock, thus stays for the whole retention time.
//
// Kafka's only append time is a file's modification time, which differs between replicas and
// changes with a copy. Here the log has two sources for a time by which a record had been appended:
//
//   - The first clock entry after the record. Every release has written those, and no wrong clock
//     can make them too old. But log time leaves out downtime, and compaction removes the entries.
//   - The timeline of package appendtimes, from cluster version 6. It has wall-clock times, so it
//     counts downtime, and it outlasts compaction. But it is less exact for old records.
//
// Each can only be too late, so the earlier one counts. The timeline relies on the clocks of most
// nodes, so it does not count for a segment without timestamps, which has nothing else to keep it.

// appendTimes is what a replica knows about when its committed batches were appended. Status
// publishes it, so its map and its slice are never changed in place.
type appendTimes struct {
	// recorded comes from the applied append time entries.
	recorded appendtimes.Timeline
	// found has the times that the leader's last retention check derived from clock entries, by
	// the next offset of a segment. They have a monotonic reading.
	found map[batch.Offset]time.Time
	// latest is when this replica last applied a batch, or loaded a snapshot.
	latest time.Time
}

func hasRecords(s seglog.SegmentInfo) bool { return s.NextOffset > s.FirstOffset }

// date replaces the timestamp of each segment with the time from which its age counts.
func (t appendTimes) date(now time.Time, high batch.Offset, segments []seglog.SegmentInfo) {
	for i, s := range segments {
		if hasRecords(s) {
			segments[i].MaxTimestamp = t.agesFrom(now, high, s)
		}
	}
}

// agesFrom returns the later of a segment's timestamp and its append, in Unix milliseconds. high is
// the high watermark.
func (t appendTimes) agesFrom(now time.Time, high batch.Offset, s seglog.SegmentInfo) int64 {
	at, found := t.found[s.NextOffset]
	switch {
	case found:
	case s.NextOffset <= high:
		at = t.latest
	default:
		at = now
	}

	appended := wallMillis(now, at)
	if recorded, known := t.recorded.AppendedBy(s.NextOffset); known && s.MaxTimestamp >= 0 {
		appended = min(appended, recorded)
	}
	return max(s.MaxTimestamp, appended)
}

// appendedBy returns the offset below which the records are known to have been appended by a time, in
// Unix milliseconds. high is the high watermark.
func (t appendTimes) appendedBy(now time.Time, high batch.Offset, wall int64) batch.Offset {
	if wallMillis(now, t.latest) <= wall {
		return high
	}

	end := t.recorded.AppendedBefore(wall + 1)
	for _, next := range slices.Sorted(maps.Keys(t.found)) {
		if wallMillis(now, t.found[next]) <= wall {
			end = max(end, next)
		}
	}
	return end
}

// wallMillis converts at to Unix milliseconds by the wall clock of now, which may have jumped since.
func wallMillis(now, at time.Time) int64 {
	return max(now.UnixMilli()-now.Sub(at).Milliseconds(), 0)
}

// youngestAge returns the lowest age that retention or compaction compares a segment with, or a
// negative one if neither does.
func (s *Settings) youngestAge() time.Duration {
	if lag := s.Compaction.MinLag; s.Compaction.Compact && lag > 0 && (lag < s.Retention || s.Retention < 0) {
		return lag
	}
	return s.Retention
}

// findAppendTimes consults the clock entries for the oldest segments, up to the first one that is
// within youngestAge.
func (sm *stateMachine) findAppendTimes(now time.Time, segments []seglog.SegmentInfo) {
	earlier := sm.appendTimes.found
	sm.appendTimes.found = nil
	youngest := sm.settings.youngestAge()
	if youngest < 0 {
		return
	}
	youngSince := now.UnixMilli() - youngest.Milliseconds()

	for _, s := range segments {
		if !hasRecords(s) {
			continue
		}
		if s.MaxTimestamp >= max(youngSince, 0) {
			return
		}

		at, cached := earlier[s.NextOffset]
		if !cached {
			var known bool
			if at, known = sm.findAppendTime(now, s.NextOffset); !known {
				return
			}
		}
		if sm.appendTimes.found == nil {
			sm.appendTimes.found = map[batch.Offset]time.Time{}
		}
		sm.appendTimes.found[s.NextOffset] = at

		if sm.appendTimes.agesFrom(now, sm.highWatermark, s) >= youngSince {
			sm.keepAging(now, s, !cached)
			return
		}
	}
}

// keepAging writes clock entries while a segment ages by log time alone, so that a restart or
// failover of an idle partition does not reset its age. A newly dated segment may still need its
// first clock entry.
func (sm *stateMachine) keepAging(now time.Time, s seglog.SegmentInfo, newlyDated bool) {
	if s.MaxTimestamp >= 0 && sm.host.RecordsAppendTimes() {
		return
	}
	if sm.pending.Clock() != sm.table.Clock() || sm.host.MetadataStale() { // on a full disk, at most one entry waits
		return
	}

	interval := sm.settings.clockInterval()
	if newlyDated {
		interval = 0
	}
	sm.stageClock(now, interval)
	sm.proposeStaged()
}

// findAppendTime returns a time by which the batches below next had been appended: that of the
// first clock entry after them, or of the latest batch. It returns false if they are not committed
// or the log cannot be read.
func (sm *stateMachine) findAppendTime(now time.Time, next batch.Offset) (time.Time, bool) {
	if next > sm.highWatermark {
		return time.Time{}, false
	}

	e, err := sm.raft.Log().Segments().FindFrame(seglog.KindClock, next, sm.raft.Applied())
	switch {
	case errors.Is(err, seglog.ErrNoFrame):
		return sm.appendTimes.latest, true
	case err != nil:
		sm.logger.Warn("failed to find the append time of a segment; keeping it",
			"next_offset", int64(next), "error", err)
		return time.Time{}, false
	}

	age := sm.logTime(now) - int64(binary.BigEndian.Uint64(e.Data)) // applied, so well formed
	return now.Add(-max(time.Duration(age)*time.Millisecond, now.Sub(sm.appendTimes.latest))), true
}

// recordAppendTime adds the batches since the last call to the timeline. It does so whatever the
// settings, so that a retention that is set later finds the true ages. An idle partition writes
// nothing.
func (sm *stateMachine) recordAppendTime(now time.Time) {
	dated := max(sm.appendTimes.recorded.End(), sm.LogStart(), sm.proposedLogStart)
	if sm.highWatermark <= dated || sm.raft.CheckReady() != nil || !sm.host.RecordsAppendTimes() {
		return
	}
	// A full disk keeps its space for the entries that free some, and a node that is cut off cannot
	// correct its clock. A later check finds the same time.
	if sm.host.DiskFull() || sm.host.MetadataStale() || sm.commandInFlight(seglog.KindAppendTime) {
		return
	}

	at, known := sm.findAppendTime(now, sm.highWatermark)
	if !known {
		return
	}
	clusterTime := max(wallMillis(now, at)+sm.host.ClockCorrection().Milliseconds(), 0)
	sm.stageCommand(appendTimeCommand{appendtimes.Point{Next: sm.highWatermark, Time: clusterTime}})
	sm.proposeStaged()
}

// appendTimeCommand adds a point to the timeline.
type appendTimeCommand struct{ appendtimes.Point }

func decodeAppendTime(payload []byte) (command, error) {
	p, err := appendtimes.ParsePoint(payload)
	if err != nil {
		return nil, errPayload
	}
	return appendTimeCommand{p}, nil
}

func (appendTimeCommand) kind() seglog.Kind { return seglog.KindAppendTime }

func (c appendTimeCommand) appendTo(dst []byte) []byte { return c.AppendTo(dst) }

func (appendTimeCommand) addToPending(*stateMachine) {}

func (c appendTimeCommand) apply(sm *stateMachine, _ time.Time) error {
	if c.Next > sm.highWatermark {
		return &MismatchError{
			Detail: fmt.Sprintf("append time for offset %d above the high watermark %d", c.Next, sm.highWatermark),
		}
	}
	sm.appendTimes.recorded = sm.appendTimes.recorded.With(c.Point)
	return nil
}
