package raftlog

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// ReplayedState is the part of a partition's state that is opaque here.
type ReplayedState interface {
	// Apply applies the next entry exactly as a replica does.
	Apply(seglog.Entry, batch.Header) error
	// Encode sets the Body and Sections of a snapshot.
	Encode(*snapshot.Snapshot)
}

// StateLoader returns the state in a snapshot.
type StateLoader func(snapshot.Snapshot) (ReplayedState, error)

// Trim removes the batches that end at or below an offset, and that DropBefore cannot remove because
// no snapshot follows them directly. It derives that snapshot by a replay, and copies the rest of
// their last segment. The offset must be an applied log start offset or the clean point.
//
// It does nothing until a later segment has a snapshot, and while DropBefore has segments to remove,
// which a leader may be keeping for its followers.
//
// pace is called for each entry with the bytes to be written, and its error ends the call.
// seglog.ErrOutOfRange means that the segment was removed meanwhile. Trim is safe for concurrent
// use with everything but another Trim and Close.
func (l *Log) Trim(offset batch.Offset, load StateLoader, pace func(written int) error) error {
	err := l.settleTrim() // the previous call may have failed to
	if err == nil {
		err = l.trim(offset, load, pace)
	}
	if err = errors.Join(err, l.settleTrim()); err != nil {
		return fmt.Errorf("trim group %d to offset %d: %w", l.group, offset, l.PrefixError(err))
	}
	return nil
}

func (l *Log) trim(offset batch.Offset, load StateLoader, pace func(written int) error) error {
	newest, segments := l.snapshots.newest(), l.segments.Segments()
	oldest := segments[0]
	sealed := slices.ContainsFunc(segments, func(s seglog.SegmentInfo) bool { return s.First == newest+1 && s.FirstOffset > offset })
	if offset <= oldest.FirstOffset || !sealed || l.ExportStart(offset, newest) != oldest.First {
		return nil
	}
	ranges, err := l.segments.Locate(offset, math.MaxInt64, 1, true, nil)
	if err != nil || len(ranges) == 0 {
		return err
	}
	if offset, _ = ranges[0].Offsets(); offset == oldest.FirstOffset {
		return nil
	}
	snap, err := l.replayTo(oldest.First, newest, offset, load, pace)
	switch {
	case l.RetainedFrom() != oldest.First:
		return seglog.ErrOutOfRange
	case err != nil:
		return err
	}
	return l.startAfter(snap, pace)
}

// replayTo returns the snapshot after the batch that ends at an offset. That batch is among the
// entries from first through last, which both border on a snapshot.
func (l *Log) replayTo(first, last raftid.Index, offset batch.Offset, load StateLoader, pace func(written int) error) (snapshot.Snapshot, error) {
	snap, err := readGroupSnapshot(l.cfg, first-1)
	if err != nil {
		return snap, err
	}
	state, err := load(snap)
	var entries []seglog.Entry
	for ; err == nil && snap.NextOffset < offset; entries = entries[1:] {
		if len(entries) == 0 {
			if entries, err = l.segments.Entries(snap.Index+1, last+1, math.MaxInt64); err != nil {
				break
			}
		}
		e := entries[0]
		h, _ := batch.ParseHeader(e.Data) // only that of a batch is used
		err = errors.Join(AdvanceSnapshot(&snap, e, h), state.Apply(e, h), pace(0))
	}
	if err != nil {
		return snap, err
	}
	state.Encode(&snap)
	if len(snap.Sections[snapshot.KeyRunsTag]) > 0 {
		// The runs must hold all keys below KeysNeeded. The later snapshot shows that any key that
		// they lack has expired since.
		snap.KeysNeeded = min(offset, l.prefix.Manifest().KeysEnd)
	}
	return snap, nil
}

// AdvanceSnapshot applies the next entry to the fields that a ReplayedState does not have.
func AdvanceSnapshot(snap *snapshot.Snapshot, e seglog.Entry, h batch.Header) error {
	snap.Index, snap.Term = snap.Index+1, e.Term
	switch e.Kind {
	case seglog.KindBatch:
		snap.NextOffset = h.NextOffset()
	case seglog.KindConfChangeV2:
		change, err := snapshot.DecodeChange(e.Data)
		if err == nil {
			snap.Members, err = snap.Members.After(change)
		}
		return err
	default:
		snap.LogStart = max(snap.LogStart, logStartOf(e))
	}
	return nil
}

// startAfter makes snap the oldest snapshot, and removes the entries that it covers.
func (l *Log) startAfter(snap snapshot.Snapshot, pace func(written int) error) error {
	first := snap.Index + 1
	if slices.ContainsFunc(l.segments.Segments(), snap.MatchesSegment) {
		if err := l.AddSnapshot(snap); err != nil {
			return err
		}
		return l.DropBefore(first)
	}
	l.hasLeftovers = true
	trim, err := l.segments.BeginTrim(first, pace)
	if err != nil {
		return err
	}
	return errors.Join(l.commitTrim(trim, snap), trim.Close())
}

func (l *Log) commitTrim(trim *seglog.Trim, snap snapshot.Snapshot) error {
	if err := l.snapshots.lockFiles(); err != nil {
		return err
	}
	defer l.snapshots.filesMu.Unlock()
	if snap.Index < l.snapshots.oldest() {
		return seglog.ErrOutOfRange
	}
	invariant.Check(snap.MatchesSegment(trim.Segment()), "replay of group %d to index %d does not match segment %+v", l.group, snap.Index, trim.Segment())
	snap.LogStart = max(snap.LogStart, min(l.snapshots.minLogStart, snap.NextOffset))

	// The snapshot is durable before the entries that it replaces are removed.
	if err := l.writeSnapshot(snap); err != nil {
		return err
	}
	return trim.Commit(func() {
		l.snapshots.add(snap.Index)
		l.snapshots.remove(func(index raftid.Index) bool { return index < snap.Index })
	})
}

// settleTrim removes the files that the last Trim has replaced or abandoned.
func (l *Log) settleTrim() error {
	if !l.hasLeftovers {
		return nil
	}
	if err := l.snapshots.lockFiles(); err != nil {
		return err
	}
	defer l.snapshots.filesMu.Unlock()
	err := l.segments.SettleTrims(snapshot.Suffix)
	if err == nil {
		err = removeOldSnapshots(l.cfg, l.segments.FirstIndex())
	}
	l.hasLeftovers = err != nil
	return err
}

// settleTrims completes or undoes an interrupted Trim of a log that is not open.
func settleTrims(cfg Config) error { return seglog.SettleTrims(cfg.segments(), snapshot.Suffix) }
