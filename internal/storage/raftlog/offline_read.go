package raftlog

import (
	"cmp"
	"fmt"
	"strings"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// ReadGroup returns the newest valid snapshot of a Raft group that is not open, and calls visit
// with the entries after it in order, up to the first corruption. visit gets the header of a batch
// or the whole payload of a frame, valid only during the call; an error from it aborts the read.
// ReadGroup changes nothing, so the state file may come from statefile.Read.
func ReadGroup(cfg Config, visit func(seglog.Entry) error) (snapshot.Snapshot, error) {
	found, err := findSnapshots(cfg)
	if err == nil {
		_, err = inspectFrom(cfg, found.newest, visit)
	}
	if err != nil {
		return snapshot.Snapshot{}, fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	return found.newest, nil
}

// inspectFrom inspects the log as OpenGroup would read it from snap. It visits the entries after
// snap in order, up to the end or the first corruption. An unreadable page is an error, because
// the log may have more entries at the next read.
func inspectFrom(cfg Config, snap snapshot.Snapshot, visit func(seglog.Entry) error) (seglog.Inspection, error) {
	known, _ := cfg.State.Group(cfg.Identity.Group)
	log, err := inspectWithPoint(cfg, snap, known.RecoveryPoint, visit)
	return log, cmp.Or(err, log.ReadErr)
}

// inspectWithPoint is inspectFrom with any recovery point. An unreadable page is only a finding.
func inspectWithPoint(cfg Config, snap snapshot.Snapshot, point seglog.RecoveryPoint, visit func(seglog.Entry) error) (seglog.Inspection, error) {
	next := snap.Index + 1
	return seglog.Inspect(cfg.segments(), seglog.OpenOptions{
		RecoveryPoint: point, SameBoot: cfg.SameBoot, From: next,
		Visit: func(index raftid.Index, e seglog.Entry, _ batch.Header) error {
			if index != next { // the entry follows corruption
				return nil
			}
			next++
			return visit(e)
		},
	})
}

// ReadBatches calls visit with every batch in the segments of a Raft group that is not open, in
// order, including those below the log start and those that are not committed. The bytes are valid
// during the call. It changes nothing, and returns a *seglog.CorruptionError if the log is corrupt.
func ReadBatches(cfg Config, visit func(b []byte, h batch.Header) error) error {
	known, _ := cfg.State.Group(cfg.Identity.Group)
	log, err := seglog.Inspect(cfg.segments(), seglog.OpenOptions{
		RecoveryPoint: known.RecoveryPoint, SameBoot: cfg.SameBoot, WholeBatches: true,
		Visit: func(_ raftid.Index, e seglog.Entry, h batch.Header) error {
			if e.Kind != seglog.KindBatch {
				return nil
			}
			return visit(e.Data, h)
		},
	})
	if err == nil {
		err = firstFinding(log)
	}
	if err != nil {
		return fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	return nil
}

// End describes the last entry of a log, and the membership after it.
type End struct {
	Index   raftid.Index
	Term    batch.Term
	Members snapshot.Members
}

// ReadEnd returns the end of the log of a Raft group that is not open. It changes nothing.
func ReadEnd(cfg Config) (last End, _ error) {
	var changes memberChanges
	snap, err := ReadGroup(cfg, func(e seglog.Entry) error {
		last.Index, last.Term = last.Index+1, e.Term
		return changes.add(e)
	})
	if err != nil {
		return End{}, err
	}
	last.Index, last.Term = snap.Index+last.Index, max(snap.Term, last.Term)
	last.Members, err = changes.applyTo(snap.Members)
	return last, err
}

// memberChanges collects the membership changes in a part of a log.
type memberChanges []*pb.ConfChangeV2

// add must be called with each entry, in order.
func (c *memberChanges) add(e seglog.Entry) error {
	if e.Kind != seglog.KindConfChangeV2 {
		return nil
	}
	change, err := snapshot.DecodeChange(e.Data)
	*c = append(*c, change)
	return err
}

func (c *memberChanges) applyTo(m snapshot.Members) (_ snapshot.Members, err error) {
	for _, change := range *c {
		if m, err = m.After(change); err != nil {
			break
		}
	}
	return m, err
}

// ReadCommitted calls visit for the entries after the newest snapshot of a Raft group that the
// state file records as committed. It returns that snapshot, and fails if one of them is
// unreadable. It changes nothing.
func ReadCommitted(cfg Config, visit func(seglog.Entry) error) (snapshot.Snapshot, error) {
	found, err := findSnapshots(cfg)
	if err != nil {
		return snapshot.Snapshot{}, fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	recorded, _ := cfg.State.Group(cfg.Identity.Group)
	last := found.newest.Index
	_, err = inspectFrom(cfg, found.newest, func(e seglog.Entry) error {
		last++
		if last > recorded.Commit {
			return nil
		}
		return visit(e)
	})
	if err == nil && last < recorded.Commit {
		err = fmt.Errorf("committed entry %d is unreadable", last+1)
	}
	if err != nil {
		return snapshot.Snapshot{}, fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	return found.newest, nil
}

// ReadCommittedMembers returns the membership after the entries of ReadCommitted, which is the one
// with which the replica starts.
func ReadCommittedMembers(cfg Config) (snapshot.Members, error) {
	var changes memberChanges
	snap, err := ReadCommitted(cfg, changes.add)
	if err != nil {
		return snapshot.Members{}, err
	}
	return changes.applyTo(snap.Members)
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
		strings.HasSuffix(fault.Path, segmentSuffix)
}

// OpenReadOnly reads a corrupt Raft group from its newest valid snapshot on, and changes nothing.
// It takes every entry for committed, which holds only in a group of one replica.
func OpenReadOnly(cfg Config) (*ReadOnlyLog, error) {
	group := cfg.Identity.Group
	if _, pending := cfg.State.Pending(group); pending {
		return nil, fmt.Errorf("open group %d for reading: an interrupted operation is pending", group)
	}
	recorded, _ := cfg.State.Group(group)
	l := &ReadOnlyLog{Segments: NewSalvage(cfg)}
	opt := seglog.OpenOptions{RecoveryPoint: recorded.RecoveryPoint, SameBoot: cfg.SameBoot}
	opt.Visit = func(index raftid.Index, e seglog.Entry, _ batch.Header) error {
		l.hasUnprovenBatch = l.hasUnprovenBatch || e.Kind == seglog.KindBatch && index > recorded.RecoveryPoint.Index
		return nil
	}
	if found, err := findSnapshots(cfg); err == nil {
		opt.From, l.LogStart = found.newest.Index+1, found.newest.LogStart
		l.Snapshot = found.newest
	}
	log, err := l.Segments.Inspect(opt)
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
