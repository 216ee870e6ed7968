package raftlog

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/pacing"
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
	// Sections lists the snapshot sections that the group's state machine knows. A snapshot with any
	// other is rejected as a newer format.
	Sections snapshot.Schema
	// SameBoot reports that the machine has not restarted since the last write, so at most the
	// process has crashed.
	SameBoot bool
	// InitialSnapshot is the snapshot that the group was created with, or nil if unknown. It is
	// used if no snapshot is valid and the log still starts there.
	InitialSnapshot *snapshot.Snapshot

	// Only package offlinelog needs the next four fields.

	// Alone, for DiscardCorrupt, Settle and AppendBatches, means that this replica is known to be
	// the only member, whatever its snapshots and entries show. Otherwise they must show that it
	// always was.
	Alone bool
	// ForceDue, for DiscardCorrupt and RaiseWatermarks, means that ForceSoleVoter follows and
	// raises the term. An earlier jump would make the caller take the replica for forced.
	ForceDue bool
	// LearnsKeys, for Inspect, DiscardCorrupt and Settle, means that the partition is a mirror that
	// can learn idempotency keys from its records again.
	LearnsKeys bool

	// SegmentBytes and SegmentEntries limit a segment; 0 selects the seglog default.
	SegmentBytes   int64
	SegmentEntries int
	// Pacer, if set, sizes the steps in which background work syncs its files.
	Pacer *pacing.Pacer
	// AlignedFrom is seglog.Config.AlignedFrom.
	AlignedFrom raftid.Index
	// SoftLimits is seglog.Config.SoftLimits.
	SoftLimits bool
	// Gate, if set, admits the writes of batches, their keys, received files and merged key runs.
	Gate prefix.Gate
	// Isolated means that the node can go on without this group; see Blame.
	Isolated bool
}

func (c Config) segments() seglog.Config {
	return seglog.Config{
		FS:             c.segmentFS(),
		Dir:            c.Dir,
		Identity:       c.Identity,
		Pacer:          c.Pacer,
		SegmentBytes:   c.SegmentBytes,
		SegmentEntries: c.SegmentEntries,
		AlignedFrom:    c.AlignedFrom,
		SoftLimits:     c.SoftLimits,
	}
}

func (c Config) replica() statefile.Replica {
	return statefile.Replica{Group: c.Identity.Group, ID: c.Identity.Replica}
}

// Log is the Raft log of one group and implements raft.Storage. Unless noted, its methods may be
// called only from the group's loop.
type Log struct {
	cfg       Config
	segments  *seglog.Log
	group     raftid.Group
	snap      snapshot.Snapshot // see LoadedSnapshot
	snapshots snapshotSet
	prefix    *prefix.Store
	downloads downloads
	hard      *pb.HardState // as recorded when the log was opened
	// membershipEntries are the indexes of those that followed snap when the log was opened.
	membershipEntries []raftid.Index

	// ring[i] is the stub of entry ringBase+1+i.
	ring     []*pb.Entry
	ringBase raftid.Index // the applied index, or that of a snapshot being installed
	applied  raftid.Index
	inReady  bool

	truncateFrom raftid.Index // first entry of a pending truncation, or 0
	// during open: the highest log start offset in the snapshot and entries
	logStart batch.Offset

	batchesParked atomic.Bool // see BatchesParked
	// installing is the prefix of an unfinished install, or nil. The Writer owns it.
	installing *prefix.Receiver
	// hasLeftovers is set while a Trim may have left files behind. Trim owns it.
	hasLeftovers bool
}

// LoadedSnapshot returns the snapshot to rebuild the group's state from: the newest valid one at
// open, or the last one passed to Restored. Its Body belongs to the log and is available until
// ReleaseSnapshotBody.
func (l *Log) LoadedSnapshot() snapshot.Snapshot { return l.snap }

// ReleaseSnapshotBody frees the Body, Sections and Manifest of LoadedSnapshot, which are nil from
// then on.
func (l *Log) ReleaseSnapshotBody() { l.snap = l.snap.WithoutState() }

// Schema returns Config.Sections, for decoding a received snapshot. It is safe for concurrent use.
func (l *Log) Schema() snapshot.Schema { return l.cfg.Sections }

// Segments returns the segment log for reading, which is safe concurrently with the appender.
func (l *Log) Segments() *seglog.Log { return l.segments }

// InitialState implements raft.Storage. It returns the state recorded when the log was opened.
func (l *Log) InitialState() (*pb.HardState, *pb.ConfState, error) {
	return l.hard, l.snap.Members.ConfState(), nil
}

// BeginReady and EndReady bracket a call of RawNode.Ready. In between, Entries returns stubs from
// memory, so that applying entries never reads the disk.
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
	return l.entriesUpToSize(lo, hi, maxSize)
}

// entriesUpToSize reads the longest prefix of [lo, hi) that fits into maxSize, and at least one
// entry.
func (l *Log) entriesUpToSize(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	var entries []*pb.Entry
	for size := uint64(0); lo < hi && (len(entries) == 0 || size < maxSize); {
		budget := int64(min(maxSize-size, math.MaxInt64))
		run, err := l.segments.Entries(raftid.Index(lo), raftid.Index(hi), budget)
		if err != nil {
			return nil, l.readError("read entry", lo, err)
		}

		for _, entry := range run {
			e := fromLog(raftid.Index(lo), entry)
			size += uint64(proto.Size(e))
			if len(entries) > 0 && size > maxSize {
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

	// Applied and truncateRing clear the ring's elements, so Raft gets a copy.
	return slices.Clone(in)
}

// Term implements raft.Storage.
func (l *Log) Term(i uint64) (uint64, error) {
	switch index := raftid.Index(i); {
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
// before Writer.Submit. They must not replace applied entries.
func (l *Log) Staged(entries []*pb.Entry) {
	if len(entries) == 0 {
		return
	}

	first := raftid.Index(entries[0].GetIndex())
	switch next := l.ringNext(); {
	case first < next:
		// A new leader's entries replace the end of the log.
		invariant.Check(first > l.ringBase,
			"group %d would overwrite entry %d, but %d is applied", l.group, first, l.ringBase)
		l.truncateRing(first)
	case first > next:
		// The entries follow the snapshot in their message.
		l.ring = nil
		l.ringBase = first - 1
	}

	for _, e := range entries {
		next := l.ringNext()
		invariant.Check(raftid.Index(e.GetIndex()) == next,
			"group %d stages entry %d, expected %d", l.group, e.GetIndex(), next)
		l.ring = append(l.ring, stub(e))
	}
}

// ringNext returns the index after the last entry in the ring.
func (l *Log) ringNext() raftid.Index { return l.ringBase + raftid.Index(len(l.ring)) + 1 }

// truncateRing removes the entries from index from on, which must be above ringBase.
func (l *Log) truncateRing(from raftid.Index) {
	if left := from - 1 - l.ringBase; left < raftid.Index(len(l.ring)) {
		clear(l.ring[left:])
		l.ring = l.ring[:left]
	}
}

// beginRestore empties the ring for a snapshot at index, and stages the entries that follow it in
// the same message.
func (l *Log) beginRestore(index raftid.Index, entries []*pb.Entry) {
	invariant.Check(index > l.applied,
		"group %d received a snapshot at entry %d, but %d is applied", l.group, index, l.applied)
	l.ring = nil
	l.ringBase = index
	l.Staged(entries)
}

// Restored records that the writer has durably installed snapshot b, which is now the group's state
// and its LoadedSnapshot. Entries staged after it stay in the ring.
func (l *Log) Restored(b snapshot.Snapshot) {
	invariant.Check(b.Index > l.applied && b.Index <= l.ringBase,
		"group %d restored at entry %d, but %d is applied and %d is being installed",
		l.group, b.Index, l.applied, l.ringBase)
	l.snap = b
	l.applied = b.Index
}

// Applied removes the entries up to and including index from the ring.
func (l *Log) Applied(index raftid.Index) {
	invariant.Check(index >= l.applied && index < l.ringNext(), "applied index is outside the ring")
	l.applied = index
	if index <= l.ringBase { // a later snapshot is being installed
		return
	}

	n := int(index - l.ringBase)
	clear(l.ring[:n])
	l.ring = l.ring[n:]
	if len(l.ring) == 0 {
		l.ring = nil // an idle group keeps no array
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
func (l *Log) AppliedIndex() raftid.Index { return l.applied }

// The following reads are for other replicas. All of them are safe for concurrent use.

// RetainedFrom returns the first entry that can be sent to another replica. A replica that needs an
// earlier one must get Snapshot.
func (l *Log) RetainedFrom() raftid.Index { return l.snapshots.oldest() + 1 }

// ReadEntries returns at least one of the stored entries in [lo, hi), and more as far as they are
// in the same segment and fit into maxBytes. Unlike Entries it returns all that it reads. The error
// is raft.ErrCompacted if the entries were removed.
func (l *Log) ReadEntries(lo, hi raftid.Index, maxBytes int) ([]*pb.Entry, error) {
	run, err := l.segments.Entries(lo, hi, int64(maxBytes))
	if err != nil {
		return nil, l.readError("read entry", uint64(lo), err)
	}

	entries := make([]*pb.Entry, len(run))
	for i, entry := range run {
		entries[i] = fromLog(lo+raftid.Index(i), entry)
	}
	return entries, nil
}

// TermRun says that the entries from First to Last have Term.
type TermRun struct {
	First, Last raftid.Index
	Term        batch.Term
}

// KnownTermRun returns a run that includes entry i, if that takes no disk read: in the active
// segment, at the end of a segment, and in a segment within which the term does not change.
func (l *Log) KnownTermRun(i raftid.Index) (_ TermRun, ok bool) {
	segments := l.segments.Segments()
	k := sort.Search(len(segments), func(k int) bool { return segments[k].First > i })
	if k == len(segments) {
		term, err := l.segments.Term(i)
		return TermRun{i, i, term}, err == nil
	}

	// A segment's header has the term of the entry before it. Terms never decrease, so two headers
	// with the same term prove it for all entries in between.
	end := segments[k]
	run := TermRun{end.First - 1, end.First - 1, end.PreviousTerm}
	if k > 0 && segments[k-1].PreviousTerm == run.Term {
		run.First = segments[k-1].First - 1
	}
	return run, run.First <= i
}

// ReadTermRun returns the run of entry i within its segment, by binary search on disk. It fails
// like Term for entry i; another unreadable entry only shortens the run.
func (l *Log) ReadTermRun(i raftid.Index) (TermRun, error) {
	term, err := l.Term(uint64(i))
	if err != nil {
		return TermRun{}, err
	}

	differs := func(other raftid.Index) bool {
		t, err := l.Term(uint64(other))
		return err != nil || t != term
	}

	run := TermRun{i, i, batch.Term(term)}
	for _, s := range l.segments.Segments() {
		if end := s.First + raftid.Index(s.Entries); s.First <= i && i < end {
			before := sort.Search(int(i-s.First), func(n int) bool { return differs(i - 1 - raftid.Index(n)) })
			after := sort.Search(int(end-1-i), func(n int) bool { return differs(i + 1 + raftid.Index(n)) })
			run.First -= raftid.Index(before)
			run.Last += raftid.Index(after)
		}
	}
	return run, nil
}

// readError converts an error from reading entry i. An entry that DropBefore removed meanwhile is
// raft.ErrCompacted.
func (l *Log) readError(verb string, i uint64, err error) error {
	if errors.Is(err, seglog.ErrOutOfRange) {
		return raft.ErrCompacted
	}
	return fmt.Errorf("%s %d of group %d: %w", verb, i, l.group, err)
}
