package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Reclaim is DropBefore for a log start offset that is committed but that this log has no entry
// for. A log whose first segment starts above its recorded log start offset is corrupt, so Reclaim
// first records the new one in the remaining snapshots. It needs space for one more snapshot, and
// fails with vfs.ErrDiskFull otherwise. It is safe for concurrent use.
func (l *Log) Reclaim(first raftid.Index) error {
	if err := l.recordLogStart(first); err != nil {
		return fmt.Errorf("record log start at entry %d of group %d: %w", first, l.group, err)
	}
	return l.DropBefore(first)
}

// recordLogStart raises the log start offset in the snapshots from the segment at first on, and in
// future ones, to that segment's first offset. Any of them can be the newest valid one at a start.
func (l *Log) recordLogStart(first raftid.Index) error {
	if err := l.snapshots.lockFiles(); err != nil {
		return err
	}
	defer l.snapshots.filesMu.Unlock()
	segments := l.segments.Segments()
	at := slices.IndexFunc(segments, func(s seglog.SegmentInfo) bool { return s.First == first })
	if at < 0 || !l.HasSnapshot(first) {
		return nil // DropBefore removes nothing
	}
	start := segments[at].FirstOffset
	l.snapshots.minLogStart = max(l.snapshots.minLogStart, start)
	var corrupt error
	recorded := false
	for _, s := range slices.Backward(segments[at:]) {
		if !l.HasSnapshot(s.First) {
			continue
		}
		snap, err := readGroupSnapshot(l.cfg, s.First-1)
		if IsCorruption(err) { // startup skips it too
			corrupt = err
			continue
		}
		if err == nil && snap.LogStart < start {
			snap.LogStart = start
			err = l.writeSnapshot(snap)
		}
		if err != nil {
			return err
		}
		recorded = true
	}
	if !recorded {
		return corrupt
	}
	return nil
}

// writeSnapshot writes a snapshot of this log. The caller must hold filesMu.
func (l *Log) writeSnapshot(b snapshot.Snapshot) error {
	// The state of a million producers can take over 100 MiB, which is too much for one sync.
	fsys := l.cfg.FS
	if int64(len(b.Body)) > l.cfg.Pacer.BackgroundStep() {
		fsys = pacing.NewStepper(fsys, l.cfg.Pacer.Now)
	}

	err := snapshot.Write(fsys, l.cfg.Dir, b)
	if errors.Is(err, vfs.ErrSync) {
		l.segments.Fail(err)
	}
	return err
}

// shedBelowBytes is the free space from which ShedIndexes does nothing.
const shedBelowBytes = 1 << 20

// ShedIndexes is the last resort on a disk without free space, where every deletion starts with a
// write that fails. It empties the index files of a Raft group's segments that start before entry
// before, which needs no write. An index is derived from its segment, so nothing is lost, but a
// read of a sealed segment then rebuilds its index in memory. Use it only for segments that are
// about to be deleted. The log may be open.
func ShedIndexes(cfg Config, before raftid.Index) error {
	free, _, err := cfg.FS.Space(cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && free >= shedBelowBytes {
		return nil
	}
	names, err := cfg.FS.List(cfg.Dir)
	if err != nil {
		return fmt.Errorf("shed indexes of group %d: %w", cfg.Identity.Group, err)
	}
	for _, name := range names {
		if first, ok := parseSegmentName(name); !ok || first >= before {
			continue
		}
		file, err := cfg.FS.Open(filepath.Join(cfg.Dir, strings.TrimSuffix(name, SegmentSuffix)+indexSuffix))
		if err == nil {
			err = errors.Join(file.Truncate(0), file.Close())
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("shed indexes of group %d: %w", cfg.Identity.Group, err)
		}
	}
	return nil
}

// ShedIndexes calls the function ShedIndexes for this log. It is safe for concurrent use.
func (l *Log) ShedIndexes(before raftid.Index) error {
	if err := l.snapshots.lockFiles(); err != nil {
		return err
	}
	defer l.snapshots.filesMu.Unlock()
	return ShedIndexes(l.cfg, before)
}
