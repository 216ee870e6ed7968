package raftlog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Report describes what OpenGroup found and repaired.
type Report struct {
	seglog.Report
	// CorruptSnapshots holds the errors of the snapshots that were skipped, newest first.
	// MissingSnapshots includes their segments. A lost initial snapshot has already been rewritten.
	CorruptSnapshots []*snapshot.CorruptionError
}

// OpenGroup opens a Raft group's newest valid snapshot and its segments, and scans the segments
// after the snapshot. The recovery point in the state file determines what must be intact; see
// seglog.Open for torn tails. A pending intent or Trim is finished first. A group that is being
// deleted fails with fs.ErrNotExist.
//
// Errors leave the files unchanged, except for such an intent and for vfs.ErrDiskFull: recovery
// rewrites data, which may need space, and the call may then be retried. A *seglog.CorruptionError,
// which includes a lost vote, or a *snapshot.CorruptionError means that the group is unusable as it
// is. With Config.Isolated, any fault of the disk on the group's files is such an error, and may
// follow some of the changes that a recovery makes.
func OpenGroup(cfg Config) (*Log, Report, error) {
	l := &Log{cfg: cfg, group: cfg.Identity.Group}
	report, err := l.open()
	if err != nil {
		if l.segments != nil {
			err = errors.Join(err, l.segments.Close())
		}
		return nil, report, fmt.Errorf("open group %d: %w", l.group, vfs.WrapDiskFull(cfg.Blame(err)))
	}
	return l, report, nil
}

func (l *Log) open() (Report, error) {
	recorded, exists := l.cfg.State.Group(l.group)
	invariant.Check(exists && recorded.Live, "group %d is opened but has no replica on this node", l.group)
	l.cfg.State.CheckReplayed()

	// The log must not act on a vote or an intent that a crash would undo.
	if err := l.cfg.State.SyncInterrupted(l.group); err != nil {
		return Report{}, err
	}

	// Only an operator may give up records, so a start does not finish or accept a loss.
	if _, unfinished, err := Closed(l.cfg).ReadLossFile(); unfinished || err != nil {
		return Report{}, cmp.Or(err, Closed(l.cfg).UnfinishedLoss())
	}
	if err := checkEndKnown(l.cfg); err != nil {
		return Report{}, err
	}

	if err := restoreKept(l.cfg); err != nil {
		return Report{}, err
	}

	// The files need not agree with each other until an interrupted change is complete.
	if err := l.resumeIntent(); err != nil {
		return Report{}, err
	}
	return l.load()
}

// load opens the snapshot and the segments, once no intent stands in the way.
func (l *Log) load() (Report, error) {
	if err := settleTrims(l.cfg); err != nil {
		return Report{}, err
	}
	recorded, _ := l.cfg.State.Group(l.group)

	found, err := findSnapshots(l.cfg)
	report := Report{CorruptSnapshots: found.bad}
	if err != nil {
		return report, err
	}
	if l.prefix, err = prefix.Open(l.cfg.prefix(), found.names); err != nil {
		return report, err
	}

	// The state machine starts at the snapshot. The scan verifies the entries after it, and puts
	// them into the ring, from which they are applied.
	l.snap = found.newest
	l.snapshots.indexes = found.indexes
	l.applied = l.snap.Index
	l.ringBase = l.snap.Index
	l.logStart = l.snap.LogStart
	l.segments, report.Report, err = seglog.Open(l.cfg.segments(), seglog.OpenOptions{
		RecoveryPoint: recorded.RecoveryPoint,
		SameBoot:      l.cfg.SameBoot,
		From:          l.snap.Index + 1,
		Visit:         l.visitRecovered,
	})
	if err != nil {
		if len(found.bad) > 0 {
			err = fmt.Errorf("%w; after skipping a snapshot: %w", err, found.bad[0])
		}
		return report, err
	}

	// Unlike the other intents, a truncation needs the open segments.
	if err := l.finishTruncate(); err != nil {
		return report, err
	}
	if err := l.checkOpened(recorded); err != nil {
		return report, err
	}
	if err := l.restoreInitialSnapshot(found); err != nil {
		return report, err
	}

	// The log is valid, so what a crash has left behind is no longer needed.
	first := l.segments.FirstIndex()
	l.snapshots.remove(func(index raftid.Index) bool { return index < first-1 })
	err = errors.Join(
		removeOldSnapshots(l.cfg, first),
		removeReceived(l.cfg),
		l.prefix.Recover(),
		l.cfg.State.RemoveKept(l.group),
	)
	if err != nil {
		return report, err
	}

	l.hard = &pb.HardState{
		Term:   new(recorded.Term),
		Vote:   new(recorded.Vote),
		Commit: new(uint64(l.initialCommit(recorded.Commit))),
	}
	return report, nil
}

// restoreInitialSnapshot writes the initial snapshot again if the log still starts there, and it is
// corrupt or missing. Unlike a later one, no replay would rebuild it.
func (l *Log) restoreInitialSnapshot(found foundSnapshots) error {
	initial := l.cfg.InitialSnapshot
	if initial == nil || !initial.MatchesSegment(l.segments.Segments()[0]) {
		return nil
	}
	if l.snap.Index == initial.Index && !found.fromInitial { // it has just been read
		return nil
	}
	if _, err := readGroupSnapshot(l.cfg, initial.Index); !IsCorruption(err) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if err := snapshot.Write(l.cfg.FS, l.cfg.Dir, *initial); err != nil {
		return err
	}
	l.snapshots.add(initial.Index)
	return nil
}

// visitRecovered adds a recovered entry to the ring. The entry's data is valid only during the
// call.
func (l *Log) visitRecovered(index raftid.Index, entry seglog.Entry, _ batch.Header) error {
	if index <= l.applied {
		return nil
	}

	l.logStart = max(l.logStart, logStartOf(entry))
	if entry.Kind == seglog.KindConfChangeV2 {
		l.membershipEntries = append(l.membershipEntries, index)
	}

	if entry.Kind <= seglog.KindConfChangeV2 { // fromLog copies the others
		entry.Data = bytes.Clone(entry.Data)
	}
	l.ring = append(l.ring, fromLog(index, entry))
	return nil
}

// logStartOf returns the log start offset that an entry sets, or 0.
func logStartOf(entry seglog.Entry) batch.Offset {
	if entry.Kind != seglog.KindLogStart || len(entry.Data) != 8 {
		return 0
	}
	return batch.Offset(binary.BigEndian.Uint64(entry.Data))
}

// checkOpened verifies the conditions that Raft assumes and would panic on, and that no segment is
// missing.
func (l *Log) checkOpened(recorded statefile.GroupState) error {
	last := l.segments.LastIndex()
	term, err := l.segments.Term(last)
	if err != nil {
		return err
	}

	return validateGroup(l.cfg.Dir, l.snap, recorded, logSummary{
		segments:   l.segments.Segments(),
		last:       last,
		term:       term,
		logStart:   l.logStart,
		cleanPoint: l.prefix.Manifest().CleanPoint,
		keysEnd:    l.prefix.Manifest().KeysEnd,
	})
}

// logSummary is the result of reading a group's log.
type logSummary struct {
	segments []seglog.SegmentInfo
	last     raftid.Index // last index of the log
	term     batch.Term   // term of the last entry
	logStart batch.Offset
	// cleanPoint is where the compacted prefix ends, or 0.
	cleanPoint batch.Offset
	// keysEnd is the offset below which the key runs hold all keys.
	keysEnd batch.Offset
}

// validateGroup checks that an intact snapshot, intact segments and the recorded state are
// consistent.
func validateGroup(dir string, snap snapshot.Snapshot, recorded statefile.GroupState, f logSummary) error {
	corruptf := func(format string, args ...any) error {
		return &seglog.CorruptionError{File: dir, Detail: fmt.Sprintf(format, args...)}
	}

	switch missingKeys := snap.CheckKeys(f.keysEnd); {
	case !slices.ContainsFunc(f.segments, snap.MatchesSegment):
		return &snapshot.CorruptionError{Path: snapshot.Path(dir, snap.Index), Detail: fmt.Sprintf(
			"no segment starts after entry %d of term %d at offset %d", snap.Index, snap.Term, snap.NextOffset)}
	case f.cleanPoint > f.logStart && f.segments[0].FirstOffset > f.cleanPoint:
		return corruptf("first segment starts at offset %d, but the compacted prefix ends at %d: segments are missing",
			f.segments[0].FirstOffset, f.cleanPoint)
	case f.segments[0].FirstOffset > max(f.logStart, f.cleanPoint):
		return corruptf("first segment starts at offset %d, but the log start offset is %d: segments are missing",
			f.segments[0].FirstOffset, f.logStart)
	case missingKeys != nil:
		return corruptf("%v", missingKeys)
	case recorded.Commit > f.last:
		return corruptf("log ends at index %d, but %d is recorded as committed", f.last, recorded.Commit)
	case recorded.Term >= math.MaxInt32:
		return corruptf("state file records term %d, which leaves no room for an election: terms have 31 bits",
			recorded.Term)
	case uint64(f.term) > recorded.Term:
		return corruptf("log ends in term %d, but the state file records term %d: a vote was lost",
			f.term, recorded.Term)
	}
	return nil
}

// foundSnapshots describes the snapshots in a Raft group's directory.
type foundSnapshots struct {
	newest      snapshot.Snapshot           // the newest valid one
	indexes     []raftid.Index              // ascending, up to newest
	bad         []*snapshot.CorruptionError // errors of the newer ones, newest first
	fromInitial bool                        // newest is Config.InitialSnapshot and is not on disk
	names       []string                    // of all files in the directory
}

// findSnapshots finds the newest valid snapshot. If there is none, it uses Config.InitialSnapshot,
// provided that the log still starts there.
func findSnapshots(cfg Config) (foundSnapshots, error) {
	var found foundSnapshots
	var err error
	if found.names, err = cfg.FS.List(cfg.Dir); err != nil {
		return found, fmt.Errorf("list snapshots: %w", err)
	}

	// A corrupt snapshot is skipped, because an older one and the entries after it give the same
	// state. Any other error, such as a newer format, ends the search.
	indexes := snapshot.Indexes(found.names)
	for n := len(indexes); n > 0; n-- {
		found.newest, err = readGroupSnapshot(cfg, indexes[n-1])
		if err == nil {
			found.indexes = indexes[:n]
			return found, nil
		}
		corruption, corrupt := errors.AsType[*snapshot.CorruptionError](err)
		if !corrupt {
			return found, err
		}
		found.bad = append(found.bad, corruption)
	}
	if len(indexes) == 0 {
		found.bad = append(found.bad, &snapshot.CorruptionError{Path: cfg.Dir, Detail: "group has no snapshot"})
	}

	if cfg.InitialSnapshot != nil {
		segments, err := segmentNames(cfg)
		if err != nil {
			return found, err
		}
		if len(segments) == 0 || segments[0] == cfg.InitialSnapshot.Index+1 {
			found.newest = *cfg.InitialSnapshot
			found.indexes = []raftid.Index{cfg.InitialSnapshot.Index}
			found.fromInitial = true
			return found, nil
		}
	}
	return found, fmt.Errorf("no valid snapshot: %w", found.bad[0])
}

// removeReceived removes received snapshots whose install never started. Call it only at startup
// with no intent pending: at other times a received snapshot may be the only copy of the state.
func removeReceived(cfg Config) error {
	return removeMatching(cfg, func(name string) bool {
		return strings.HasSuffix(name, receivedSuffix) || strings.HasSuffix(name, receivedSuffix+vfs.TemporarySuffix)
	})
}
