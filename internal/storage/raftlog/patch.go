package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Lender is another replica of the same Raft group, from which corrupt data is patched. Its results
// are not trusted.
type Lender struct {
	// Entries calls Lend on that replica's segment log or Salvage.
	Entries seglog.Lender
	// Snapshot calls LendSnapshot on that replica.
	Snapshot func(index raftid.Index, skip int) ([]byte, error)
}

func entryLenders(lenders []Lender) []seglog.Lender {
	list := make([]seglog.Lender, len(lenders))
	for i, l := range lenders {
		list[i] = l.Entries
	}
	return list
}

// Patched counts what a patch has rewritten.
type Patched struct {
	seglog.Patched
	Snapshots int
}

// Patch repairs what it can of the corruption for which OpenGroup has returned openErr, and returns
// the first reason for which it left something corrupt. Only another OpenGroup tells whether that
// was enough. guard may be nil; see seglog.PatchOptions, and seglog.Patch for crashes and errors.
func Patch(ctx context.Context, cfg Config, openErr error, lenders []Lender, guard func(change func() error) error) (Patched, error) {
	if guard == nil {
		guard = func(change func() error) error { return change() }
	}
	opt := seglog.PatchOptions{Lenders: entryLenders(lenders), Guard: guard}
	if corruption, ok := errors.AsType[*seglog.CorruptionError](openErr); ok {
		opt.Around = corruption.File
	} else if failed, ok := errors.AsType[*fs.PathError](openErr); ok {
		opt.Around = failed.Path
	}
	indexes, err := snapshot.List(cfg.FS, cfg.Dir)
	if err != nil {
		return Patched{}, err
	}
	for _, index := range indexes {
		if snap, err := readGroupSnapshot(cfg, index); err == nil {
			opt.From, opt.Starts = index+1, append(opt.Starts, segmentAfter(snap))
		}
	}
	if cfg.InitialSnapshot != nil {
		opt.Starts = append(opt.Starts, segmentAfter(*cfg.InitialSnapshot))
	}
	var patched Patched
	if patched.Patched, err = seglog.Patch(ctx, cfg.segments(), opt); errors.Is(err, vfs.ErrSync) {
		return patched, err
	}
	if _, snapErr := findSnapshots(cfg); snapErr != nil {
		if snapErr = borrowNewestSnapshot(cfg, lenders, guard); snapErr == nil {
			patched.Snapshots++
		}
		err = errors.Join(err, snapErr)
	}
	return patched, err
}

// segmentAfter describes the segment that follows the snapshot.
func segmentAfter(b snapshot.Snapshot) seglog.SegmentInfo {
	return seglog.SegmentInfo{First: b.Index + 1, FirstOffset: b.NextOffset, PreviousTerm: b.Term}
}

// borrowNewestSnapshot gives a closed log without a valid snapshot the newest one that a lender has
// for any of its segments.
func borrowNewestSnapshot(cfg Config, lenders []Lender, guard func(func() error) error) error {
	if _, pending := cfg.State.Pending(cfg.Identity.Group); pending {
		return errors.New("no valid snapshot, and an interrupted operation is pending")
	}
	store, err := prefix.Open(cfg.prefix(), nil)
	if err != nil {
		return err
	}
	starts, err := NewSalvage(cfg).Starts()
	for _, s := range slices.Backward(starts) {
		var snap snapshot.Snapshot
		if snap, err = borrowSnapshot(cfg, s, lenders); err == nil {
			raiseLogStart(&snap, coveredFrom(store.Manifest(), starts[0].FirstOffset))
			return guard(func() error { return snapshot.Write(cfg.FS, cfg.Dir, snap) })
		}
	}
	return cmp.Or(err, errors.New("no valid snapshot and no valid segment header"))
}

// raiseLogStart adapts a borrowed snapshot to a replica whose records start at first. With a lower
// log start offset, the next start would find segments missing.
func raiseLogStart(b *snapshot.Snapshot, first batch.Offset) {
	b.LogStart = max(b.LogStart, min(first, b.NextOffset))
}

// borrowSnapshot returns a lender's snapshot for the start of a segment. Two logs that have an
// entry of the same index and term have the same state after it. A lender has such a snapshot only
// if a segment of its own starts there.
func borrowSnapshot(cfg Config, s seglog.SegmentInfo, lenders []Lender) (snapshot.Snapshot, error) {
	for _, lender := range lenders {
		encoded := snapshot.Assemble(func(skip int) ([]byte, error) { return lender.Snapshot(s.First-1, skip) })
		snap, err := snapshot.Decode("", encoded, cfg.Sections)
		if err == nil && snap.Cluster == cfg.Identity.Cluster && snap.Group == cfg.Identity.Group && snap.MatchesSegment(s) {
			return snap, nil
		}
	}
	return snapshot.Snapshot{}, fmt.Errorf("no replica supplies the snapshot at entry %d", s.First-1)
}

// LendSnapshot returns at most seglog.MaxLoanBytes of the snapshot file at index, without its first
// skip bytes and unverified. The group may be open or not.
func LendSnapshot(cfg Config, index raftid.Index, skip int) ([]byte, error) {
	file, err := cfg.FS.Open(snapshot.Path(cfg.Dir, index))
	if err != nil {
		return nil, fmt.Errorf("lend snapshot: %w", err)
	}
	b := make([]byte, seglog.MaxLoanBytes)
	n, err := file.ReadAt(b, int64(skip))
	if err == io.EOF {
		err = nil
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("lend snapshot: %w", err)
	}
	return b[:n], nil
}

// NewSalvage returns a reader of the intact entries of a group that OpenGroup rejects.
func NewSalvage(cfg Config) *seglog.Salvage { return seglog.NewSalvage(cfg.segments()) }

// Patch repairs what it can of the segments that are marked as corrupt, and removes the corruption
// marks of those that are then intact. It is safe for concurrent use with everything but another
// Patch or VerifyCorrupt.
func (l *Log) Patch(ctx context.Context, lenders []Lender) (Patched, error) {
	patched, err := l.segments.Patch(ctx, entryLenders(lenders))
	if errors.Is(err, vfs.ErrSync) { // a verification would read from the page cache
		return Patched{Patched: patched}, err
	}
	for range 2 { // the first verification may have to rebuild an index
		l.segments.VerifyCorrupt(ctx)
	}
	return Patched{Patched: patched}, err
}

// ScrubSnapshot reads the snapshot of the segment that starts at first from the disk, after passing
// its size to pace. It returns a *snapshot.CorruptionError if the snapshot is invalid or was lost,
// and nil if the segment has none. It is safe for concurrent use.
func (l *Log) ScrubSnapshot(first raftid.Index, pace func(bytes int) error) error {
	path := snapshot.Path(l.cfg.Dir, first-1)
	file, err := l.cfg.FS.Open(path)
	if err == nil {
		var size int64
		if size, err = file.Size(); err == nil {
			err = pace(int(min(size, snapshot.MaxBytes)))
		}
		file.DropCache(0, size)
		err = errors.Join(err, file.Close())
	}
	if err == nil {
		_, err = readGroupSnapshot(l.cfg, first-1)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return snapshot.ReadFailure(path, err)
	}
	if l.HasSnapshot(first) {
		return &snapshot.CorruptionError{Path: path, Detail: "file is missing"}
	}
	return nil
}

// PatchSnapshot replaces the corrupt snapshot of the segment that starts at first. If no lender has
// it, it is removed instead, unless it is the oldest: an older snapshot and the entries after it
// give the same state. It is safe for concurrent use.
func (l *Log) PatchSnapshot(first raftid.Index, lenders []Lender) error {
	segments := l.segments.Segments()
	k := slices.IndexFunc(segments, func(s seglog.SegmentInfo) bool { return s.First == first })
	if k < 0 {
		return nil
	}
	snap, err := borrowSnapshot(l.cfg, segments[k], lenders)
	if initial := l.cfg.InitialSnapshot; err != nil && initial != nil && initial.MatchesSegment(segments[k]) {
		snap, err = *initial, nil
	}
	switch {
	case err == nil:
		raiseLogStart(&snap, l.FirstOffset())
		if err = l.AddSnapshot(snap); err == nil {
			l.snapshots.lost.CompareAndSwap(uint64(first), 0)
		}
		return err
	case first-1 > l.snapshots.oldest():
		return l.removeSnapshot(first - 1)
	}
	l.snapshots.lost.Store(uint64(first))
	return err
}

// Corrupt reports whether a segment or prefix file is marked as corrupt, or a segment has a
// snapshot that PatchSnapshot could neither replace nor do without. It is safe for concurrent use.
func (l *Log) Corrupt() bool {
	lost := raftid.Index(l.snapshots.lost.Load())
	return l.segments.Corrupt() || l.prefix.Corruption() != nil || lost > 0 && lost >= l.segments.FirstIndex()
}

// removeSnapshot durably removes the snapshot at index, unless it has become the oldest. If it came
// back after a crash, DropBefore could take it for intact and remove the older ones.
func (l *Log) removeSnapshot(index raftid.Index) error {
	if err := l.snapshots.lockFiles(); err != nil {
		return err
	}
	defer l.snapshots.filesMu.Unlock()
	if index <= l.snapshots.oldest() {
		return fmt.Errorf("no replica supplies the snapshot at entry %d", index)
	}
	l.snapshots.remove(func(other raftid.Index) bool { return other == index })
	if err := l.cfg.FS.Remove(snapshot.Path(l.cfg.Dir, index)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove corrupt snapshot: %w", err)
	}
	err := syncDir(l.cfg)
	if err != nil {
		l.segments.Fail(err)
	}
	return err
}

// MayPatchKeyRuns reports whether the log seems to have all the keys that still count in its
// corrupt runs, so that it is worth closing for offlinelog.PatchKeyRuns. It verifies the runs whose
// keys the log lacks, and any error counts as no. floor is as for that call. It is safe for
// concurrent use.
func (l *Log) MayPatchKeyRuns(ctx context.Context, floor func([]byte) batch.Offset) bool {
	found, err := findSnapshots(l.cfg)
	if err != nil || l.segments.Corrupt() {
		return false
	}
	learnedBelow, err := l.learnedBelow()
	if err != nil {
		return false
	}

	m := l.prefix.Manifest()
	countsFrom := floor(found.newest.Sections[snapshot.KeyRunsTag])
	storedFrom := max(m.Start, m.CleanPoint, found.newest.LogStart, l.segments.FirstOffset(), learnedBelow)
	return !slices.ContainsFunc(m.Runs, func(f prefix.File) bool {
		lacksKeys := max(f.First, countsFrom) < min(f.Next, storedFrom)
		return lacksKeys && l.prefix.VerifyFile(f, func(int) error { return ctx.Err() }) != nil
	})
}

// learnedBelow returns the end of the keys that the partition has learned, which have no keys
// frames.
func (l *Log) learnedBelow() (end batch.Offset, _ error) {
	indexes, err := l.segments.FrameIndexes(seglog.KindKeySettings, 0, l.segments.LastIndex(), math.MaxInt)
	if err != nil {
		return 0, err
	}

	for _, index := range indexes {
		e, err := l.segments.Entry(index)
		if err != nil {
			return 0, err
		}
		end = max(end, keyindex.LearnedBelow(e.Data))
	}
	return end, nil
}
