package partition

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/appendtimes"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// LogExtent describes the prefix files and segments of a partition at one moment.
type LogExtent struct {
	replica *Replica
	// runs is the result of storedRuns after appendTimes.date, and starts with this many prefix files.
	runs                       []seglog.SegmentInfo
	files                      int
	start, clean, target, high batch.Offset
	latest                     int64 // see LatestTimestamp
	timeline                   appendtimes.Timeline
}

// Extent returns what the partition stores; ok is false unless this replica leads.
func (r *Replica) Extent() (e LogExtent, ok bool) {
	status := r.Status()
	if !status.Ready {
		return LogExtent{}, false
	}

	runs, manifest := storedRuns(r.sm.raft.Log())
	latest := latestTimestamp(runs)
	status.appendTimes.date(r.clock.Now(), status.HighWatermark, runs)
	if latest < 0 {
		latest = latestTimestamp(runs)
	}

	return LogExtent{
		replica:  r,
		runs:     runs,
		files:    len(manifest.Files),
		latest:   latest,
		timeline: status.appendTimes.recorded,
		start:    status.LogStart,
		clean:    manifest.CleanPoint,
		target:   status.Compaction.Target,
		high:     status.HighWatermark,
	}, true
}

// ExpiredBefore returns the offset below which a replica with these settings and this wall clock
// considers the committed records expired. It may read the compacted prefix and the segments'
// indexes.
func (e LogExtent) ExpiredBefore(s *Settings, now time.Time) batch.Offset {
	end := s.expiredBefore(now.UnixMilli(), e.runs)
	if s.RetentionBytes >= 0 && end > e.start { // smaller sizes can only expire less
		end = s.expiredBefore(now.UnixMilli(), e.withRecordBytes())
	}
	return min(max(end, e.expiredInFile(s, now.UnixMilli(), max(end, e.start))), e.high)
}

// LatestTimestamp returns the highest timestamp of the last segment or prefix file that has one, in
// Unix milliseconds. If none has, it returns the time of the last append, or -1 without records.
func (e LogExtent) LatestTimestamp() int64 { return e.latest }

func latestTimestamp(runs []seglog.SegmentInfo) int64 {
	for _, run := range slices.Backward(runs) {
		if hasRecords(run) && run.MaxTimestamp >= 0 {
			return run.MaxTimestamp
		}
	}
	return -1
}

// segmentVersion identifies the entries that a segment had above the clean point at one moment.
type segmentVersion struct {
	first      raftid.Index
	from, next batch.Offset
	bytes      int64
}

// withRecordBytes returns the runs with only the bytes that store records, which are those that
// count toward the retention size. Duplicates would otherwise push out the records that they
// repeat. Batches below the clean point count only in the prefix. A segment that cannot be measured
// counts as empty, which deletes less.
func (e LogExtent) withRecordBytes() []seglog.SegmentInfo {
	r, runs := e.replica, slices.Clone(e.runs)
	r.mu.Lock()
	known := r.recordBytes
	r.mu.Unlock()
	measured := make(map[segmentVersion]int64, len(runs))
	for i := e.files; i < len(runs); i++ {
		version := segmentVersion{runs[i].First, max(runs[i].FirstOffset, e.clean), runs[i].NextOffset, runs[i].Bytes}
		bytes, ok := known[version]
		var err error
		if !ok {
			bytes, err = r.log.RecordBytes(runs[i], version.from)
		}
		runs[i].Bytes = bytes
		if r.corruptionError(err) == nil {
			measured[version] = bytes
		}
	}
	r.mu.Lock()
	r.recordBytes = measured
	r.mu.Unlock()
	return runs
}

// expiredInFile returns the offset after the batches that exceed the retention time at wall, in
// Unix milliseconds, from offset from on in the first prefix file that has such offsets. It returns
// 0 if there are none or the file cannot be read. Passes merge new records into old files, so a
// whole file may never expire.
//
// Only the timeline can tell when these batches were appended. Below cluster version 6 there is
// none, and their timestamps decide alone.
func (e LogExtent) expiredInFile(s *Settings, wall int64, from batch.Offset) batch.Offset {
	at := slices.IndexFunc(e.runs[:e.files], func(f seglog.SegmentInfo) bool { return f.NextOffset > from })
	if at < 0 || s.Retention < 0 || s.Compaction.NoDelete {
		return 0
	}

	cutoff := wall - s.Retention.Milliseconds()
	limit := e.runs[at].NextOffset
	if e.replica.host.RecordsAppendTimes() {
		limit = min(limit, e.timeline.AppendedBefore(cutoff))
	}
	if limit <= from {
		return 0
	}

	store, newest := e.replica.prefix, int64(-1)
	end, err := store.FindTime(from, limit, cutoff)
	if err == nil {
		newest, err = store.NewestTime(from, end)
	}
	// As in a segment, batches without a timestamp expire only together with one that has.
	if e.replica.corruptionError(err) != nil || newest < 0 {
		return 0
	}
	return end
}

// CleanableBefore returns the highest target that a replica with these settings and this wall clock
// allows. It is 0 if there is nothing new to compact, or the cleanup policy lacks compact.
func (e LogExtent) CleanableBefore(s *Settings, now time.Time) batch.Offset {
	return s.Compaction.cleanableBefore(now.UnixMilli(), e.runs[e.files:], max(e.start, e.target), e.high)
}
