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
	"sync/atomic"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Config holds the identity and location of a Log.
type Config struct {
	FS       vfs.FS
	Dir      string // the Raft group's own directory
	Identity seglog.Identity
	// State is the node's state file, shared by all Raft groups.
	State *statefile.File
	// SameBoot reports that the machine has not restarted since the last write, so at most the
	// process has crashed.
	SameBoot bool
	// InitialSnapshot is the snapshot that the group was created with, or nil if unknown. It is
	// used if no snapshot is valid and the log still starts there.
	InitialSnapshot *snapshot.Snapshot
	// Alone, for DiscardCorrupt and AppendBatches, means that this replica is known to be the only
	// member, whatever its snapshots and entries show. Otherwise they must show that it always was.
	Alone bool
	// ForceDue, for DiscardCorrupt and RaiseWatermarks, means that ForceSoleVoter follows and raises the
	// term. An earlier jump would make the caller take the replica for forced.
	ForceDue bool
	// SegmentBytes and SegmentEntries limit a segment; 0 selects the seglog default.
	SegmentBytes   int64
	SegmentEntries int
	// Gate, if set, admits the writes of batches, their keys, received files and merged key runs.
	Gate prefix.Gate
}

// Log is the Raft log of one group and implements raft.Storage. Unless noted, its methods may be
// called only from the group's loop.
type Log struct {
	cfg       Config
	segments  *seglog.Log
	group     seglog.GroupID
	snap      snapshot.Snapshot // see LoadedSnapshot
	snapshots snapshotSet
	prefix    *prefix.Store
	downloads downloads
	hard      *pb.HardState // as recorded when the log was opened
	// membershipEntries are the indexes of those that followed snap when the log was opened.
	membershipEntries []seglog.Index

	// ring[i] is the stub of entry ringBase+1+i.
	ring     []*pb.Entry
	ringBase seglog.Index // the applied index, or that of a snapshot being installed
	applied  seglog.Index
	inReady  bool

	truncateFrom seglog.Index // first entry of a pending truncation, or 0
	// during open: the highest log start offset in the snapshot and entries
	logStart batch.Offset

	batchesParked atomic.Bool // see BatchesParked
	// installing is the prefix of an unfinished install, or nil. The Writer owns it.
	installing *prefix.Receiver
}

// Report describes what OpenGroup found and repaired.
type Report struct {
	seglog.Report
	// CorruptSnapshots holds the errors of the snapshots that were skipped, newest first.
	// MissingSnapshots includes their segments. A lost initial snapshot has already been rewritten.
	CorruptSnapshots []*snapshot.CorruptionError
}

// OpenGroup opens a Raft group's newest valid snapshot and its segments, and scans the segments
// after the snapshot. The recovery point in the state file determines what must be intact; see
// seglog.Open for torn tails. A pending intent is executed first. A group that is being deleted
// fails with fs.ErrNotExist.
//
// Errors leave the files unchanged, except for such an intent and for vfs.ErrDiskFull: recovery
// rewrites data, which may need space, and the call may then be retried. A *seglog.CorruptionError,
// which includes a lost vote, or a *snapshot.CorruptionError means that the group is unusable as it
// is.
func OpenGroup(cfg Config) (*Log, Report, error) {
	l := &Log{cfg: cfg, group: cfg.Identity.Group}
	report, err := l.open()
	if err != nil {
		if l.segments != nil {
			err = errors.Join(err, l.segments.Close())
		}
		return nil, report, fmt.Errorf("open group %d: %w", l.group, vfs.WrapDiskFull(err))
	}
	return l, report, nil
}

func (l *Log) open() (Report, error) {
	recorded, exists := l.cfg.State.Group(l.group)
	invariant.Check(exists && recorded.Live, "group %d is opened but has no replica on this node", l.group)
	l.cfg.State.CheckReplayed()
	if err := l.cfg.State.SyncInterrupted(l.group); err != nil {
		return Report{}, err
	}
	if unfinished, err := readLossFile(l.cfg); unfinished != nil || err != nil {
		return Report{}, cmp.Or(err, errLossUnfinished(l.cfg))
	}
	if err := l.resumeIntent(); err != nil {
		return Report{}, err
	}
	return l.load()
}

// load opens the snapshot and the segments, once no intent stands in the way.
func (l *Log) load() (Report, error) {
	recorded, _ := l.cfg.State.Group(l.group)
	found, err := findSnapshots(l.cfg)
	report := Report{CorruptSnapshots: found.bad}
	if err != nil {
		return report, err
	}
	if l.prefix, err = prefix.Open(l.cfg.prefix(), found.names); err != nil {
		return report, err
	}
	l.snap, l.snapshots.indexes = found.newest, found.indexes
	l.applied, l.ringBase, l.logStart = l.snap.Index, l.snap.Index, l.snap.LogStart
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
	if err := l.finishTruncate(); err != nil {
		return report, err
	}
	if err := l.checkOpened(recorded); err != nil {
		return report, err
	}
	if err := l.restoreInitialSnapshot(found); err != nil {
		return report, err
	}
	first := l.segments.FirstIndex()
	l.snapshots.remove(func(index seglog.Index) bool { return index < first-1 })
	if err := errors.Join(removeOldSnapshots(l.cfg, first), removeReceived(l.cfg), l.prefix.Recover(), l.cfg.State.RemoveKept(l.group)); err != nil {
		return report, err
	}
	l.hard = &pb.HardState{
		Term:   new(recorded.Term),
		Vote:   new(recorded.Vote),
		Commit: new(uint64(l.initialCommit(recorded.Commit))),
	}
	return report, nil
}

// restoreInitialSnapshot writes the initial snapshot again if the log still starts there, and it is corrupt
// or missing. Unlike a later one, no replay would rebuild it.
func (l *Log) restoreInitialSnapshot(found foundSnapshots) error {
	initial := l.cfg.InitialSnapshot
	if initial == nil || !initial.MatchesSegment(l.segments.Segments()[0]) || l.snap.Index == initial.Index && !found.fromInitial {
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

func (c Config) segments() seglog.Config {
	return seglog.Config{
		FS: c.segmentFS(), Dir: c.Dir, Identity: c.Identity, SegmentBytes: c.SegmentBytes, SegmentEntries: c.SegmentEntries,
	}
}

// visitRecovered adds a recovered entry to the ring. The entry's data is valid only during the
// call.
func (l *Log) visitRecovered(index seglog.Index, entry seglog.Entry, _ batch.Header) error {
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
		segments: l.segments.Segments(), last: last, term: term, logStart: l.logStart,
		cleanPoint: l.prefix.Manifest().CleanPoint, keysEnd: l.prefix.Manifest().KeysEnd,
	})
}

// logSummary is the result of reading a group's log.
type logSummary struct {
	segments []seglog.SegmentInfo
	last     seglog.Index // last index of the log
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
		return corruptf("state file records term %d, which leaves no room for an election: terms have 31 bits", recorded.Term)
	case uint64(f.term) > recorded.Term:
		return corruptf("log ends in term %d, but the state file records term %d: a vote was lost", f.term, recorded.Term)
	}
	return nil
}

// LoadedSnapshot returns the snapshot to rebuild the group's state from: the newest valid one at
// open, or the last one passed to Restored. Its Body belongs to the log and is available until
// ReleaseSnapshotBody.
func (l *Log) LoadedSnapshot() snapshot.Snapshot { return l.snap }

// ReleaseSnapshotBody frees the Body, Keys and Manifest of LoadedSnapshot, which are nil from then on.
func (l *Log) ReleaseSnapshotBody() { l.snap.Body, l.snap.Keys, l.snap.Manifest = nil, nil, nil }

// Segments returns the segment log for reading, which is safe concurrently with the appender.
func (l *Log) Segments() *seglog.Log { return l.segments }

// InitialState implements raft.Storage. It returns the state recorded when the log was opened.
func (l *Log) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return l.hard, l.snap.Members.ConfState(), nil
}

// BeginReady and EndReady bracket a call of RawNode.Ready. In between, Entries returns stubs
// (invariant 4).
func (l *Log) BeginReady() { l.inReady = true }

// EndReady ends the section that BeginReady started.
func (l *Log) EndReady() { l.inReady = false }

// Entries implements raft.Storage. Between BeginReady and EndReady it returns stubs from the ring;
// otherwise it reads whole entries from the segments.
func (l *Log) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	if lo <= uint64(l.snapshots.oldest()) {
		return nil, raft.ErrCompacted
	}
	if hi > uint64(l.segments.LastIndex())+1 {
		return nil, raft.ErrUnavailable
	}
	if l.inReady {
		return l.stubs(lo, hi, maxSize), nil
	}
	return l.readEntries(lo, hi, maxSize)
}

// readEntries reads the longest prefix of [lo, hi) that fits into maxSize, and at least one entry.
func (l *Log) readEntries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	var entries []*pb.Entry
	for size := uint64(0); lo < hi && (len(entries) == 0 || size < maxSize); {
		budget := int64(min(maxSize-size, math.MaxInt64))
		run, err := l.segments.Entries(seglog.Index(lo), seglog.Index(hi), budget)
		if err != nil {
			return nil, l.readError("read entry", lo, err)
		}
		for _, entry := range run {
			e := fromLog(seglog.Index(lo), entry)
			if size += uint64(proto.Size(e)); len(entries) > 0 && size > maxSize {
				return entries, nil
			}
			entries = append(entries, e)
			lo++
		}
	}
	return entries, nil
}

func (l *Log) stubs(lo, hi, maxSize uint64) []*pb.Entry {
	first := uint64(l.ringBase) + 1
	invariant.Check(lo >= first && hi-first <= uint64(len(l.ring)), "entries outside the ring requested during Ready")
	in := l.ring[lo-first : hi-first]
	var size uint64
	for n, e := range in {
		size += uint64(proto.Size(e))
		if n > 0 && size > maxSize {
			in = in[:n]
			break
		}
	}
	return slices.Clone(in)
}

// Term implements raft.Storage.
func (l *Log) Term(i uint64) (uint64, error) {
	switch index := seglog.Index(i); {
	case index < l.snapshots.oldest():
		return 0, raft.ErrCompacted
	case index > l.segments.LastIndex():
		return 0, raft.ErrUnavailable
	default:
		term, err := l.segments.Term(index)
		if err != nil {
			return 0, l.readError("read term of entry", i, err)
		}
		return uint64(term), nil
	}
}

// LastIndex implements raft.Storage.
func (l *Log) LastIndex() (uint64, error) { return uint64(l.segments.LastIndex()), nil }

// FirstIndex implements raft.Storage. A follower that needs earlier entries gets the oldest
// snapshot.
func (l *Log) FirstIndex() (uint64, error) { return uint64(l.snapshots.oldest()) + 1, nil }

// Staged adds the entries of a MsgStorageAppend to the ring, from which they are applied. Call it
// before Writer.Submit. Entries that overlap the ring truncate it, and must not replace applied
// ones. Entries that start beyond its end follow the snapshot in their message. A batch's stub
// keeps Raft's copy of the payload alive until it is applied; the partition's limit on accepted
// bytes covers that memory.
func (l *Log) Staged(entries []*pb.Entry) {
	if len(entries) == 0 {
		return
	}
	switch first, next := seglog.Index(entries[0].GetIndex()), l.ringBase+seglog.Index(len(l.ring))+1; {
	case first < next:
		invariant.Check(first > l.ringBase, "group %d would overwrite entry %d, but %d is applied", l.group, first, l.ringBase)
		l.truncateRing(first)
	case first > next:
		l.ring, l.ringBase = nil, first-1
	}
	for _, e := range entries {
		next := l.ringBase + seglog.Index(len(l.ring)) + 1
		invariant.Check(seglog.Index(e.GetIndex()) == next, "group %d stages entry %d, expected %d", l.group, e.GetIndex(), next)
		l.ring = append(l.ring, stub(e))
	}
}

// truncateRing removes the entries from index from on, which must be above ringBase.
func (l *Log) truncateRing(from seglog.Index) {
	if left := from - 1 - l.ringBase; left < seglog.Index(len(l.ring)) {
		clear(l.ring[left:])
		l.ring = l.ring[:left]
	}
}

// beginRestore empties the ring for a snapshot at index, and stages the entries that follow it in
// the same message.
func (l *Log) beginRestore(index seglog.Index, entries []*pb.Entry) {
	invariant.Check(index > l.applied, "group %d received a snapshot at entry %d, but %d is applied", l.group, index, l.applied)
	l.ring, l.ringBase = nil, index
	l.Staged(entries)
}

// Restored records that the writer has durably installed snapshot b, which is now the group's state
// and its LoadedSnapshot. Entries staged after it stay in the ring.
func (l *Log) Restored(b snapshot.Snapshot) {
	invariant.Check(b.Index > l.applied && b.Index <= l.ringBase, "group %d restored at entry %d, but %d is applied and %d is being installed",
		l.group, b.Index, l.applied, l.ringBase)
	l.snap, l.applied = b, b.Index
}

// Applied removes the entries up to and including index from the ring.
func (l *Log) Applied(index seglog.Index) {
	invariant.Check(index >= l.applied && index <= l.ringBase+seglog.Index(len(l.ring)), "applied index is outside the ring")
	l.applied = index
	if index <= l.ringBase { // a later snapshot is being installed
		return
	}
	n := int(index - l.ringBase)
	clear(l.ring[:n])
	l.ring = l.ring[n:]
	if len(l.ring) == 0 {
		l.ring = nil
	}
	l.ringBase = index
}

// Close waits for running changes to the files, rejects later ones, and closes the prefix and the
// segments. Close the group's Writer first.
func (l *Log) Close() error {
	l.snapshots.close()
	l.downloads.end(true)
	l.prefix.Close()
	return l.segments.Close()
}

// Doubt returns the replica's recorded doubt. It may wait for the state file.
func (l *Log) Doubt() statefile.Doubt {
	recorded, _ := l.cfg.State.Group(l.group)
	return recorded.Doubt
}

// AppliedIndex returns the index of the last applied entry. The log is durable and committed up to
// it, so it is a valid argument of statefile.File.SetCommit.
func (l *Log) AppliedIndex() seglog.Index { return l.applied }

func (c Config) replica() statefile.Replica {
	return statefile.Replica{Group: c.Identity.Group, ID: c.Identity.Replica}
}
