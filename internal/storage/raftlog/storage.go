package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Config says which group a Log belongs to and where it lies.
type Config struct {
	FS       vfs.FS
	Dir      string // the group's own directory
	Identity seglog.Identity
	// State is the node's state file, shared by all groups.
	State *StateFile
	// SameBoot says that the machine has been up since the log was last written: only the process may have crashed.
	SameBoot bool
	// Birth is the base snapshot with which the group was born, nil when the caller does not know it. It is needed when no
	// other is good, and the log still goes back to the birth.
	InitialSnapshot *Snapshot
	// SegmentBytes and SegmentEntries bound a segment; 0 means the default of seglog.
	SegmentBytes   int64
	SegmentEntries int
}

// Log is the Raft log of one group; it implements raft.Storage. All methods belong to the group's loop, except those
// that say otherwise.
type Log struct {
	cfg       Config
	segments  *seglog.Log
	group     seglog.GroupID
	snap      Snapshot // see Base
	snapshots snapshotSet
	hard      *pb.HardState // as recorded when the log was opened

	// ring[i] is the stub of index behind+1+i.
	ring     []*pb.Entry
	ringBase seglog.Index // applied, or the index of a snapshot that is being installed
	applied  seglog.Index
	inReady  bool

	truncateFrom seglog.Index // entries from it on are about to be removed; 0: none are
	logStart     batch.Offset // while opening: the newest log start that base and entries tell of
}

// Report says what OpenGroup found and did.
type Report struct {
	seglog.Report
	// BadBases says what is wrong with the base snapshots that were passed over, the newest first. WantBases has their
	// segments, and those of which there is none; that of the birth is made anew already.
	CorruptSnapshots []*SnapshotCorruptionError
}

// OpenGroup opens a group's newest good base snapshot and its segments, and reads back those from the base on. The durable
// mark in the state file says what must be whole; seglog.Open documents what becomes of a bad end. What the group's
// unfinished intent wants, and a crash has kept it from, is carried out first; a group that is being deleted cannot be
// opened (fs.ErrNotExist).
//
// Every error leaves the files as they were, but for such an intent, and for ErrFull, after which the call may be repeated:
// what is written again at a start may need room. A *seglog.DamageError, a *BaseDamageError and a lost
// vote mean that the group cannot be used as it is.
func OpenGroup(cfg Config) (*Log, Report, error) {
	l := &Log{cfg: cfg, group: cfg.Identity.Group}
	report, err := l.open()
	if err != nil {
		if l.segments != nil {
			err = errors.Join(err, l.segments.Close())
		}
		return nil, report, fmt.Errorf("open group %d: %w", l.group, asFull(err))
	}
	return l, report, nil
}

func (l *Log) open() (Report, error) {
	recorded, exists := l.cfg.State.Group(l.group)
	invariant.Check(exists && recorded.Live, "group %d is opened and has no replica here", l.group)
	if err := l.resumeIntent(); err != nil {
		return Report{}, err
	}
	found, err := findSnapshots(l.cfg)
	report := Report{CorruptSnapshots: found.bad}
	if err != nil {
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
			err = fmt.Errorf("%w; before that: %w", err, found.bad[0])
		}
		return report, err
	}
	if err := l.finishTruncate(); err != nil {
		return report, err
	}
	if err := l.checkOpened(recorded); err != nil {
		return report, err
	}
	if found.fromInitial {
		if err := WriteSnapshot(l.cfg.FS, l.cfg.Dir, l.snap); err != nil {
			return report, err
		}
	}
	first := l.segments.FirstIndex()
	l.snapshots.remove(func(index seglog.Index) bool { return index < first-1 })
	if err := errors.Join(removeOldSnapshots(l.cfg, first), removeReceived(l.cfg)); err != nil {
		return report, err
	}
	l.hard = &pb.HardState{
		Term:   new(recorded.Term),
		Vote:   new(recorded.Vote),
		Commit: new(uint64(max(l.snap.Index, recorded.Commit))),
	}
	return report, nil
}

func (c Config) segments() seglog.Config {
	return seglog.Config{
		FS: c.FS, Dir: c.Dir, Identity: c.Identity, SegmentBytes: c.SegmentBytes, SegmentEntries: c.SegmentEntries,
	}
}

// recovered fills the ring with an entry that was read back. The log lends the entry for the call only.
func (l *Log) visitRecovered(index seglog.Index, entry seglog.Entry, _ batch.Header) error {
	if index <= l.applied {
		return nil
	}
	l.logStart = max(l.logStart, logStartOf(entry))
	entry.Data = bytes.Clone(entry.Data)
	l.ring = append(l.ring, fromLog(index, entry))
	return nil
}

// logStartOf returns the log start that an entry tells of, 0 when it tells of none.
func logStartOf(entry seglog.Entry) batch.Offset {
	if entry.Kind != seglog.KindLogStart || len(entry.Data) != 8 {
		return 0
	}
	return batch.Offset(binary.BigEndian.Uint64(entry.Data))
}

// checkOpened proves what raft takes for granted (it panics otherwise), and that no segment is missing.
func (l *Log) checkOpened(recorded GroupState) error {
	last := l.segments.LastIndex()
	term, err := l.segments.Term(last)
	if err != nil {
		return err
	}
	return validateGroup(l.cfg.Dir, l.snap, recorded, logSummary{
		segments: l.segments.Segments(), last: last, term: term, logStart: l.logStart,
	})
}

// findings are what reading a group has found.
type logSummary struct {
	segments []seglog.SegmentInfo
	last     seglog.Index // of the log
	term     batch.Term   // of the entry last
	logStart batch.Offset
}

// judge decides whether a group can be used whose segments and whose base are whole.
func validateGroup(dir string, snap Snapshot, recorded GroupState, f logSummary) error {
	corruptf := func(format string, args ...any) error {
		return &seglog.CorruptionError{File: dir, Detail: fmt.Sprintf(format, args...)}
	}
	switch {
	case !slices.ContainsFunc(f.segments, snap.matchesSegment):
		return &SnapshotCorruptionError{Path: snapshotPath(dir, snap.Index), Detail: fmt.Sprintf(
			"no segment begins behind entry %d of term %d with offset %d", snap.Index, snap.Term, snap.NextOffset)}
	case f.segments[0].FirstOffset > f.logStart:
		return corruptf("the first segment begins with offset %d, but the log starts at %d: segments are missing",
			f.segments[0].FirstOffset, f.logStart)
	case recorded.Commit > f.last:
		return corruptf("log ends at index %d, but %d is recorded as committed", f.last, recorded.Commit)
	case recorded.Term >= math.MaxInt32:
		return corruptf("the state file records term %d, and no election can follow: a term has 31 bits", recorded.Term)
	case uint64(f.term) > recorded.Term:
		return corruptf("log ends in term %d, but the state file records term %d: a vote was lost", f.term, recorded.Term)
	}
	return nil
}

// fits says whether a segment begins where the base snapshot stands.
func (b Snapshot) matchesSegment(s seglog.SegmentInfo) bool {
	return s.First == b.Index+1 && s.FirstOffset == b.NextOffset && s.PreviousTerm == b.Term
}

// Base returns the base snapshot that the group's state is to be rebuilt from: the newest one that was good when the log was
// opened, or the last one that Restored was called with. Its Body belongs to the log, until ReleaseBase.
func (l *Log) LoadedSnapshot() Snapshot { return l.snap }

// ReleaseBase gives the memory of the base snapshot's Body back. Base has none from then on.
func (l *Log) ReleaseSnapshotBody() { l.snap.Body = nil }

// Segments returns the segment log, for readers; it is safe for concurrent use with one appender.
func (l *Log) Segments() *seglog.Log { return l.segments }

// InitialState implements raft.Storage: what was recorded when the log was opened.
func (l *Log) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return l.hard, l.snap.Members.confState(), nil
}

// BeginReady and EndReady bracket a call of RawNode.Ready. In between, Entries gives stubs (invariant 4).
func (l *Log) BeginReady() { l.inReady = true }

// EndReady ends what BeginReady began.
func (l *Log) EndReady() { l.inReady = false }

// Entries implements raft.Storage. Between BeginReady and EndReady it answers from the ring; else it reads whole
// entries from the segments.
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

// readEntries reads runs of entries, from lo on and before hi, as long as they have no more than maxSize, but always one.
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
	invariant.Check(lo >= first && hi-first <= uint64(len(l.ring)), "entries outside the ring are wanted inside Ready")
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

// FirstIndex implements raft.Storage: what lies before it is not served to followers, who get the oldest base snapshot
// instead.
func (l *Log) FirstIndex() (uint64, error) { return uint64(l.snapshots.oldest()) + 1, nil }

// Staged takes note of the entries of a MsgStorageAppend before it goes to the writer: they will be applied from the
// ring. Those that begin within the ring cut it off there; none of them may be applied. Those that begin behind its end follow
// the snapshot of their message (Writer.Submit). A batch's stub keeps Raft's own copy of the payload alive until it is applied;
// the partition's bound on accepted bytes covers it.
func (l *Log) Staged(entries []*pb.Entry) {
	if len(entries) == 0 {
		return
	}
	switch first, next := seglog.Index(entries[0].GetIndex()), l.ringBase+seglog.Index(len(l.ring))+1; {
	case first < next:
		invariant.Check(first > l.ringBase, "group %d is to overwrite entry %d, and %d is applied", l.group, first, l.ringBase)
		l.truncateRing(first)
	case first > next:
		l.ring, l.ringBase = nil, first-1
	}
	for _, e := range entries {
		next := l.ringBase + seglog.Index(len(l.ring)) + 1
		invariant.Check(seglog.Index(e.GetIndex()) == next, "group %d stages entry %d, and %d is next", l.group, e.GetIndex(), next)
		l.ring = append(l.ring, stub(e))
	}
}

// cutRing takes the entries from index from on, which is above behind, out of the ring.
func (l *Log) truncateRing(from seglog.Index) {
	if left := from - 1 - l.ringBase; left < seglog.Index(len(l.ring)) {
		clear(l.ring[left:])
		l.ring = l.ring[:left]
	}
}

// restoring empties the ring: a snapshot is going to take the place of what it had. entries are those of the same message,
// behind the snapshot.
func (l *Log) beginRestore(index seglog.Index, entries []*pb.Entry) {
	invariant.Check(index > l.applied, "group %d gets a snapshot of entry %d, and %d is applied", l.group, index, l.applied)
	l.ring, l.ringBase = nil, index
	l.Staged(entries)
}

// Restored says that a response with the snapshot b came back from the writer: it is on disk, and the state of the group is
// b's. Base is b from then on. Entries that were staged behind it stay in the ring.
func (l *Log) Restored(b Snapshot) {
	invariant.Check(b.Index > l.applied && b.Index <= l.ringBase, "group %d is restored at entry %d, applied is %d, %d is being installed",
		l.group, b.Index, l.applied, l.ringBase)
	l.snap, l.applied = b, b.Index
}

// Applied drops from the ring what has been applied, up to and including index.
func (l *Log) Applied(index seglog.Index) {
	invariant.Check(index >= l.applied && index <= l.ringBase+seglog.Index(len(l.ring)), "applied index is outside the ring")
	l.applied = index
	if index <= l.ringBase { // a snapshot of what follows is being installed
		return
	}
	n := int(index - l.ringBase)
	clear(l.ring[:n])
	if l.ring = l.ring[n:]; len(l.ring) == 0 {
		l.ring = nil
	}
	l.ringBase = index
}

// Close waits for an AddBase or DropBefore that is under way, lets no other begin, and closes the segments. The group's
// Writer must be closed before.
func (l *Log) Close() error {
	l.snapshots.close()
	return l.segments.Close()
}
