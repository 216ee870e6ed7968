package raftlog

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// PreviewWAL replays the WAL in memory, for a state file from statefile.Read. Every function that
// reads a log with this state file then sees what it would after ReplayWAL. It changes nothing on
// disk, and keeps up to the size of the WAL in memory.
//
// After a *wal.CorruptionError the report is valid, and the logs read as DiscardWAL would leave
// them.
func PreviewWAL(s *statefile.File) (ReplayReport, error) {
	r := newReplay(s, nil)
	corruption, err := r.addValidRecords()
	if err != nil {
		return ReplayReport{}, err
	}
	previewed := statefile.Replayed{}
	for _, id := range r.segments() {
		if previewed[id.group] == nil {
			previewed[id.group] = map[raftid.Index][]seglog.StoredRun{}
		}
		previewed[id.group][id.first] = r.runs[id]
	}
	report := ReplayReport{Groups: len(r.ends), Bytes: r.bytes}
	points := r.ends
	if corruption != nil {
		points = r.proven
	}
	if err := s.Preview(previewed, points); err != nil {
		return ReplayReport{}, fmt.Errorf("read WAL: %w", err)
	}
	if corruption != nil {
		return report, corruption
	}
	return report, nil
}

// segmentFS returns the file system through which the group's segments are read.
func (c Config) segmentFS() vfs.FS {
	if c.State == nil || c.State.Previewed(c.Identity.Group) == nil {
		return c.FS
	}
	return seglog.Overlay(c.FS, c.State.Previewed(c.Identity.Group))
}

// addValidRecords gathers the records of all valid frames, also of those after a lost one.
func (r *replay) addValidRecords() (*wal.CorruptionError, error) {
	contents, err := r.scan()
	if err != nil {
		return nil, err
	}
	err = contents.Visit(func(frame wal.Sequence, record *wal.Record) error {
		r.addRecord(frame, record)
		return nil
	})
	if corruption, ok := errors.AsType[*wal.CorruptionError](err); ok {
		return corruption, nil
	}
	return contents.Corruption, err
}

// EndsInWAL returns the Raft groups whose newest record is known although the WAL is corrupt, because
// it follows all lost frames. It changes nothing.
func EndsInWAL(s *statefile.File) (map[raftid.Group]bool, error) {
	contents, err := wal.Scan(s.FS(), s.Dir(), s.WALLayout())
	if err != nil {
		return nil, err
	}

	known := map[raftid.Group]bool{}
	err = contents.Visit(func(frame wal.Sequence, record *wal.Record) error {
		if frame > contents.LastLost && record.Replica == s.Recorded(record.Group).Replica {
			known[record.Group] = true
		}
		return nil
	})
	if _, corrupt := errors.AsType[*wal.CorruptionError](err); corrupt {
		return map[raftid.Group]bool{}, nil
	}
	return known, err
}

// checkEndKnown returns a *seglog.CorruptionError for a group that may have lost records with a
// corrupt WAL, and whose loss the operator has not seen yet. `accept-loss` accepts that loss.
func checkEndKnown(cfg Config) error {
	if !cfg.State.EndUnchecked(cfg.Identity.Group) {
		return nil
	}
	return &seglog.CorruptionError{
		File: cfg.Dir, Detail: "the newest records may have been lost with the write-ahead log: run `oncemq accept-loss` for this partition",
	}
}

// DiscardWAL replaces ReplayWAL for a corrupt WAL, on a node whose partitions have no other
// replicas. It writes the valid frames back, calls repair, which may open and change the logs, and
// ends the WAL. Its files are quarantined, since the lost frames have the only copy of their records.
// The recovery points rise only up to the first lost frame, so OpenGroup ends a log
// at the first gap that such a frame has left, and quarantines the rest as a torn tail. Those of
// incomplete groups rise to their last record, so that the kept records count.
//
// opens reports whether repair opens a group. The others count as incomplete.
//
// After an error or a crash the call must be repeated, unless the WAL has ended. Once repair has
// been called, ReplayWAL fails until then, even if the lost files come back.
func DiscardWAL(s *statefile.File, groupDir func(raftid.Group) string, opens func(raftid.Group) bool, repair func() error) error {
	invariant.Check(s.WALLayout().Valid(), "data directory %s has no WAL to discard", s.Dir())
	r := newReplay(s, groupDir)
	_, err := r.addValidRecords()
	if err == nil {
		err = r.restore()
	}
	for _, g := range slices.Sorted(maps.Keys(r.faults)) {
		if err == nil && opens(g) { // repair would fail, and only after the WAL is void
			err = r.faults[g]
		}
	}
	if err == nil {
		err = r.keepIncomplete(func(last segmentID) bool { return opens(last.group) })
	}
	if err == nil {
		points := maps.Clone(r.proven)
		for _, g := range r.incomplete {
			if end, ok := r.ends[g]; ok {
				points[g] = end
			}
		}
		// The logs are about to change, and no replay may write old records over them.
		err = s.BeginWALDiscard(points)
	}
	if err == nil {
		err = wal.Quarantine(s.FS(), s.Dir())
	}
	if err == nil {
		err = repair()
	}
	if err == nil {
		err = s.EndWAL(nil)
	}
	if err != nil {
		return fmt.Errorf("discard WAL: %w", vfs.WrapDiskFull(err))
	}
	return nil
}
