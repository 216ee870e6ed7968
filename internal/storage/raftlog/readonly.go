package raftlog

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// ReadOnlyLog is what can be read of a Raft group that OpenGroup rejects.
type ReadOnlyLog struct {
	segments *seglog.Salvage
	prefix   *prefix.Salvage
	// LogStart is the highest log start offset that is still readable. Records below it stay
	// deleted. If LogStartLimit is higher, an unreadable entry has deleted records up to that offset
	// at most. Those are served, because hiding them could hide records that were not deleted.
	LogStart, LogStartLimit batch.Offset
	// End follows the last record. If CorruptEnd is set, it follows at least one record that
	// cannot be read, and there may have been more.
	End        batch.Offset
	CorruptEnd bool
}

// OpenReadOnly reads a corrupt Raft group from its newest valid snapshot on, and changes nothing.
// It takes every entry for committed, which holds only in a group of one replica.
func OpenReadOnly(cfg Config) (*ReadOnlyLog, error) {
	group := cfg.Identity.Group
	if _, pending := cfg.State.Pending(group); pending {
		return nil, fmt.Errorf("open group %d for reading: an interrupted operation is pending", group)
	}
	recorded, _ := cfg.State.Group(group)
	l := &ReadOnlyLog{segments: NewSalvage(cfg)}
	opt := seglog.OpenOptions{RecoveryPoint: recorded.RecoveryPoint, SameBoot: cfg.SameBoot}
	if found, err := findSnapshots(cfg); err == nil {
		opt.From, l.LogStart = found.newest.Index+1, found.newest.LogStart
	}
	log, err := l.segments.Inspect(opt)
	if err == nil {
		l.prefix, err = prefix.OpenSalvage(cfg.prefix())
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
	return l, nil
}

// Read appends to dst whole batches from the first that ends at or above offset from, up to maxBytes
// in total, and stops before corruption. With minOne the first batch may exceed maxBytes. If that
// batch may be corrupt, it returns a *seglog.CorruptionError that names the next intact offset.
func (l *ReadOnlyLog) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	if _, cleanPoint := l.prefix.Bounds(); from < cleanPoint {
		read, extent, err := l.prefix.Read(dst, from, maxBytes, minOne)
		if err != nil || extent.Bytes > 0 || extent.More || cleanPoint >= l.End {
			return read, err
		}
		from = cleanPoint
	}
	return l.segments.Read(dst, from, maxBytes, minOne)
}
