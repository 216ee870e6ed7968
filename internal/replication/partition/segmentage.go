package partition

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// segmentAge measures the time since the first batch of the segment that is being applied.
//
// Retention deletes whole segments, so a segment that gets a record every day must be rolled before
// any of them can expire. Log time cannot decide that alone, because it leaves out downtime, and the
// time after the last clock entry at each restart or failover. A running replica therefore uses its
// own monotonic clock, and a starting one the timestamps of the batches that it finds on its disk.
// A wrong clock or timestamp can cause an early roll at a start, which deletes nothing.
//
// The timestamps of new batches do not count. A client that sends old records would otherwise get a
// new segment at every retention check.
type segmentAge struct {
	// storedBelow is the log end offset at which the replica was opened.
	storedBelow batch.Offset
	// began is the time of the first batch, or zero if the segment has none.
	began time.Time
	// logTime is the log time of the first batch, or -1. It dates batches without a timestamp after
	// a restart.
	logTime int64
}

// restart begins a new segment.
func (a *segmentAge) restart() { a.began = time.Time{} }

// add notes a batch that is applied at now, under the clock entry with the log time clock.
func (a *segmentAge) add(h batch.Header, now time.Time, clock int64) {
	if a.began.IsZero() {
		a.began = now
		a.logTime = clock
	}

	if h.BaseOffset < a.storedBelow && h.MaxTimestamp >= 0 {
		age := now.Round(0).Sub(time.UnixMilli(h.MaxTimestamp))
		if age > now.Sub(a.began) {
			a.began = now.Add(-age)
		}
	}
}

// reached reports whether the segment has batches and is at least limit old, at now or at logTime.
func (a *segmentAge) reached(limit time.Duration, now time.Time, logTime int64) bool {
	if a.began.IsZero() {
		return false
	}
	return now.Sub(a.began) >= limit || a.logTime >= 0 && logTime-a.logTime >= limit.Milliseconds()
}
