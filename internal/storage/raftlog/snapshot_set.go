package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// SegmentSuffix ends the name of a segment's log file.
	SegmentSuffix = ".log"
	indexSuffix   = ".idx"
)

// snapshotSet tracks the snapshots of a Raft group: those verified or written since it was opened,
// and the unread ones that are older than the snapshot it was loaded from.
type snapshotSet struct {
	// filesMu is held while files are created or removed. The Raft loop never waits for it.
	filesMu iolock.Mutex
	closed  bool // guarded by filesMu; no more files are created or removed
	// minLogStart, guarded by filesMu, is the lowest log start offset that a new snapshot records.
	minLogStart batch.Offset

	mu      sync.Mutex // guards indexes; never held during I/O
	indexes []raftid.Index

	// lost is the first index of the segment whose snapshot could not be patched, or 0.
	lost atomic.Uint64
}

func (s *snapshotSet) oldest() raftid.Index {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.indexes[0]
}

func (s *snapshotSet) newest() raftid.Index {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.indexes[len(s.indexes)-1]
}

// reset replaces all snapshots with the one at index.
func (s *snapshotSet) reset(index raftid.Index) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.indexes = []raftid.Index{index}
}

func (s *snapshotSet) has(index raftid.Index) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.indexes, index)
}

func (s *snapshotSet) add(index raftid.Index) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at, known := slices.BinarySearch(s.indexes, index); !known {
		s.indexes = slices.Insert(s.indexes, at, index)
	}
}

// remove drops the snapshots that which selects and returns true, unless none would remain.
func (s *snapshotSet) remove(which func(raftid.Index) bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(s.indexes), which)
	if len(left) > 0 {
		s.indexes = left
	}
	return len(left) > 0
}

// lockFiles locks s.filesMu, which the caller must unlock. It fails if the log is closed.
func (s *snapshotSet) lockFiles() error {
	s.filesMu.Lock()
	if s.closed {
		s.filesMu.Unlock()
		return fs.ErrClosed
	}
	return nil
}

// close waits for the holder of filesMu and makes later calls of lockFiles fail.
func (s *snapshotSet) close() {
	s.filesMu.Lock()
	defer s.filesMu.Unlock()
	s.closed = true
}

// MissingSnapshots returns, in ascending order, the first indexes of the segments after
// LoadedSnapshot that have no snapshot. Replay passes each of them.
func (l *Log) MissingSnapshots() []raftid.Index {
	var want []raftid.Index
	for _, s := range l.segments.Segments() {
		if s.First > l.snap.Index && !l.snapshots.has(s.First-1) {
			want = append(want, s.First)
		}
	}
	return want
}

// LacksStart reports whether no snapshot precedes the first records of a log that was just opened;
// see offlinelog.Inspection.LacksStart. Unless verify is set it reads nothing, and so takes a
// corrupt snapshot for valid.
func (l *Log) LacksStart(verify bool) bool {
	if verify {
		_, _ = l.oldestSnapshot() // which drops the corrupt ones from the set
	}

	oldest := l.snapshots.oldest()
	needed := max(l.logStart, l.prefix.Manifest().CleanPoint)
	return slices.ContainsFunc(l.segments.Segments(), func(s seglog.SegmentInfo) bool {
		return s.First == oldest+1 && s.FirstOffset > needed
	})
}

// HasSnapshot reports whether the segment that starts at first has a snapshot. It is safe for
// concurrent use.
func (l *Log) HasSnapshot(first raftid.Index) bool { return l.snapshots.has(first - 1) }

// AddSnapshot durably stores b as the snapshot of the segment that starts after b.Index, and panics
// if b does not match that segment. It does nothing if the segment was dropped, truncated or
// replaced by an installed snapshot. After an error the log is unchanged and the call may be
// retried, except that vfs.ErrSync is permanent and also fails the log's Writer. It is safe for
// concurrent use.
func (l *Log) AddSnapshot(b snapshot.Snapshot) error {
	if err := l.snapshots.lockFiles(); err != nil {
		return fmt.Errorf("add snapshot at index %d of group %d: %w", b.Index, l.group, err)
	}
	defer l.snapshots.filesMu.Unlock()

	segments := l.segments.Segments()
	at := slices.IndexFunc(segments, func(s seglog.SegmentInfo) bool { return s.First == b.Index+1 })
	if at < 0 {
		return nil
	}
	invariant.Check(b.MatchesSegment(segments[at]),
		"snapshot of group %d at index %d, term %d, next offset %d does not match segment %+v",
		l.group, b.Index, b.Term, b.NextOffset, segments[at])

	// A start from this snapshot replays no earlier entry, so the key runs must have their keys.
	if err := b.CheckKeys(l.prefix.Manifest().KeysEnd); err != nil {
		return fmt.Errorf("add snapshot of group %d: %w", l.group, err)
	}

	// Reclaim may have removed segments for a log start offset that this replica has not applied.
	b.LogStart = max(b.LogStart, min(l.snapshots.minLogStart, b.NextOffset))
	if err := l.writeSnapshot(b); err != nil {
		return err
	}
	l.snapshots.add(b.Index)
	return nil
}

// DropBefore removes the segments before the one that starts at first, and their snapshots. That
// segment must have a snapshot (see HasSnapshot). It does nothing if an installed snapshot has
// already moved the log past first. After an error, retry; leftovers are removed at the next
// startup at the latest. It is safe for concurrent use.
func (l *Log) DropBefore(first raftid.Index) error {
	if err := l.dropBefore(first); err != nil {
		return fmt.Errorf("drop entries before %d of group %d: %w", first, l.group, err)
	}
	return nil
}

// dropBefore first hides the entries from Raft, then removes the segments, and last the snapshots,
// which are recognizable as leftovers without their segments.
func (l *Log) dropBefore(first raftid.Index) error {
	if err := l.snapshots.lockFiles(); err != nil {
		return err
	}
	defer l.snapshots.filesMu.Unlock()
	if first < l.segments.FirstIndex() {
		return nil
	}
	if !l.HasSnapshot(first) {
		return errors.New("segment has no snapshot")
	}
	l.snapshots.remove(func(index raftid.Index) bool { return index < first-1 })
	if err := l.segments.DropBefore(first); err != nil {
		return err
	}
	return removeOldSnapshots(l.cfg, first)
}

// removeOldSnapshots removes the snapshots of segments before index first, and temporary snapshot
// files. It needs no sync: files that reappear are removed again.
func removeOldSnapshots(cfg Config, first raftid.Index) error {
	return removeMatching(cfg, func(name string) bool {
		index, ok := snapshot.ParseName(name)
		return ok && index < first-1 || strings.HasSuffix(name, snapshot.Suffix+vfs.TemporarySuffix)
	})
}

// removeMatching removes the files in a Raft group's directory whose names which selects.
func removeMatching(cfg Config, which func(name string) bool) error {
	names, err := cfg.FS.List(cfg.Dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if which(name) {
			if err := cfg.FS.Remove(filepath.Join(cfg.Dir, name)); err != nil {
				return fmt.Errorf("remove snapshot: %w", err)
			}
		}
	}
	return nil
}

// Snapshot implements raft.Storage. It returns the snapshot of PinSnapshot, without keeping its
// files.
func (l *Log) Snapshot() (*pb.Snapshot, error) {
	out, err := l.PinSnapshot()
	if out.Files != nil {
		out.Files.Release()
	}
	return out.Snapshot, err
}

// oldestSnapshot reads the oldest valid snapshot. A corrupt one is skipped from then on.
func (l *Log) oldestSnapshot() (snapshot.Snapshot, error) {
	for {
		oldest := l.snapshots.oldest()
		snap, err := readGroupSnapshot(l.cfg, oldest)
		if err == nil {
			return snap, nil
		}
		if l.snapshots.oldest() != oldest {
			continue // DropBefore removed it meanwhile
		}
		if _, corrupt := errors.AsType[*snapshot.CorruptionError](err); !corrupt ||
			!l.snapshots.remove(func(index raftid.Index) bool { return index == oldest }) {
			return snapshot.Snapshot{}, fmt.Errorf("read oldest snapshot of group %d: %w", l.group, err)
		}
	}
}

// readGroupSnapshot reads the snapshot at index and checks that it belongs to the Raft group.
func readGroupSnapshot(cfg Config, index raftid.Index) (snapshot.Snapshot, error) {
	path := snapshot.Path(cfg.Dir, index)
	snap, err := snapshot.Read(cfg.FS, path, cfg.Sections)
	if err == nil && (snap.Cluster != cfg.Identity.Cluster || snap.Group != cfg.Identity.Group) {
		err = &snapshot.CorruptionError{Path: path, Detail: fmt.Sprintf("belongs to cluster %x group %d",
			snap.Cluster, snap.Group)}
	}
	return snap, err
}

// segmentNames returns the first indexes of the segment files in a Raft group's directory in
// ascending order.
func segmentNames(cfg Config) ([]raftid.Index, error) {
	names, err := cfg.FS.List(cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("list segments: %w", err)
	}
	var firsts []raftid.Index
	for _, name := range names {
		if first, ok := parseSegmentName(name); ok {
			firsts = append(firsts, first)
		}
	}
	return firsts, nil
}

func parseSegmentName(name string) (raftid.Index, bool) {
	digits, ok := strings.CutSuffix(name, SegmentSuffix)
	first, err := strconv.ParseUint(digits, 10, 64)
	return raftid.Index(first), ok && err == nil && len(digits) == 20
}

// IsForeign reports whether a finding of seglog.Inspect is a file that belongs to no log.
func IsForeign(f seglog.Finding) bool {
	_, ok := parseSegmentName(strings.Replace(filepath.Base(f.File), ".idx", SegmentSuffix, 1))
	return f.Index == 0 && !ok && filepath.Ext(f.File) != ""
}

// DropBoundary returns the first index of the newest segment whose predecessors can all be deleted:
// they are below start and needed, and the segment's snapshot is durable.
func (l *Log) DropBoundary(start batch.Offset, needed raftid.Index) (raftid.Index, bool) {
	segments := l.segments.Segments()
	for i := len(segments) - 1; i > 0; i-- {
		if s := segments[i]; s.FirstOffset <= start && s.First <= needed && l.HasSnapshot(s.First) {
			return s.First, true
		}
	}
	return 0, false
}
