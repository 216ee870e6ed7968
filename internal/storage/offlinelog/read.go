package offlinelog

import (
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// ReadBatches calls visit with every batch in the segments of a Raft group that is not open, in
// order, including those below the log start and those that are not committed. The bytes are valid
// during the call. It changes nothing, and returns a *seglog.CorruptionError if the log is corrupt.
func ReadBatches(cfg raftlog.Config, visit func(b []byte, h batch.Header) error) error {
	known, _ := cfg.State.Group(cfg.Identity.Group)
	log, err := seglog.Inspect(raftlog.Closed(cfg).Segments(), seglog.OpenOptions{
		RecoveryPoint: known.RecoveryPoint, SameBoot: cfg.SameBoot, WholeBatches: true,
		Visit: func(_ raftid.Index, e seglog.Entry, h batch.Header) error {
			if e.Kind != seglog.KindBatch {
				return nil
			}
			return visit(e.Data, h)
		},
	})
	if err == nil {
		err = log.FirstCorruption()
	}
	if err != nil {
		return fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	return nil
}

// ReadOnlyLog is what can be read of a Raft group that OpenGroup rejects.
type ReadOnlyLog struct {
	Segments *seglog.Salvage
	prefix   *prefix.Salvage
	// Snapshot is the newest valid snapshot, or the zero value if there is none.
	Snapshot snapshot.Snapshot
	// CleanPoint is where the compacted prefix ends. No read returns batches from both sides of it.
	CleanPoint batch.Offset
	// LogStart is the highest log start offset that is still readable. Records below it stay
	// deleted. If LogStartLimit is higher, an unreadable entry has deleted records up to that offset
	// at most. Those are served, because hiding them could hide records that were not deleted.
	LogStart, LogStartLimit batch.Offset
	// Lost is the latest lost range that is still readable.
	Lost lostrange.Range
	// End follows the last record. If CorruptEnd is set, it follows at least one record that
	// cannot be read, and there may have been more.
	End        batch.Offset
	CorruptEnd bool

	// hasUnprovenBatch is set if a batch follows the recovery point, so that it may not be on disk.
	hasUnprovenBatch bool
}

// MayServeUnsynced reports whether the log may have a batch that only the page cache holds, given the
// error of OpenGroup. That is so if OpenGroup has failed to write or sync a segment. Such a batch was
// never acknowledged, and another may get its offset after a reboot.
func (l *ReadOnlyLog) MayServeUnsynced(openErr error) bool {
	fault := vfs.AsFault(openErr)
	return l.hasUnprovenBatch && fault != nil && fault.Op != "open" && fault.Op != "read" &&
		strings.HasSuffix(fault.Path, raftlog.SegmentSuffix)
}

// OpenReadOnly reads a corrupt Raft group from its newest valid snapshot on, and changes nothing.
// It takes every entry for committed, which holds only in a group of one replica.
func OpenReadOnly(cfg raftlog.Config) (*ReadOnlyLog, error) {
	group := cfg.Identity.Group
	if _, pending := cfg.State.Pending(group); pending {
		return nil, fmt.Errorf("open group %d for reading: an interrupted operation is pending", group)
	}
	recorded, _ := cfg.State.Group(group)
	l := &ReadOnlyLog{Segments: raftlog.NewSalvage(cfg)}
	opt := seglog.OpenOptions{RecoveryPoint: recorded.RecoveryPoint, SameBoot: cfg.SameBoot}
	opt.Visit = func(index raftid.Index, e seglog.Entry, _ batch.Header) error {
		l.hasUnprovenBatch = l.hasUnprovenBatch || e.Kind == seglog.KindBatch && index > recorded.RecoveryPoint.Index
		return nil
	}
	if newest, err := raftlog.Closed(cfg).NewestSnapshot(); err == nil {
		opt.From, l.LogStart = newest.Index+1, newest.LogStart
		l.Snapshot = newest
	}
	log, err := l.Segments.Inspect(opt)
	if err == nil {
		l.prefix, err = prefix.OpenSalvage(raftlog.Closed(cfg).Prefix())
	}
	if err != nil {
		return nil, fmt.Errorf("open group %d for reading: %w", group, err)
	}
	start, cleanPoint := l.prefix.Bounds()
	if len(log.Runs) == 0 && start == cleanPoint {
		return nil, fmt.Errorf("open group %d for reading: no entry is intact", group)
	}
	var last seglog.Run
	if len(log.Runs) > 0 {
		last = log.Runs[len(log.Runs)-1]
	}
	l.LogStart, l.LogStartLimit, l.End = max(l.LogStart, log.LogStart, start), log.LogStartLimit, log.NextOffset
	l.CorruptEnd = len(log.Runs) == 0 || last.Next < log.Next || !log.EndsClean
	if l.CorruptEnd {
		l.End = max(l.End, last.NextOffset+1, cleanPoint+1)
	}
	l.End = max(l.End, l.LogStart, cleanPoint)
	l.CleanPoint = cleanPoint
	l.Lost = latestLostRange(l.Snapshot, log)
	return l, nil
}

// Read appends to dst whole batches from the first that ends at or above offset from, up to
// maxBytes in total, and stops before corruption. With minOne the first batch may exceed maxBytes.
// If that batch may be corrupt, it returns a *seglog.CorruptionError that names the next intact
// offset.
func (l *ReadOnlyLog) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	if from < l.CleanPoint {
		read, extent, err := l.prefix.Read(dst, from, maxBytes, minOne)
		if err != nil || extent.Bytes > 0 || extent.More || l.CleanPoint >= l.End {
			return read, err
		}
		from = l.CleanPoint
	}
	return l.Segments.Read(dst, from, maxBytes, minOne)
}
