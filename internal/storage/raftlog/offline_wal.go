package raftlog

import (
	"errors"
	"fmt"
	"maps"

	"github.com/oncemq/oncemq/internal/base/invariant"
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
	corruption, err := r.gatherValid()
	if err != nil {
		return ReplayReport{}, err
	}
	previewed := statefile.Replayed{}
	for _, id := range r.segments() {
		if previewed[id.group] == nil {
			previewed[id.group] = map[seglog.Index][]seglog.StoredRun{}
		}
		previewed[id.group][id.first] = r.runs[id]
	}
	report := ReplayReport{Groups: len(r.ends), Bytes: r.bytes}
	points := r.ends
	if corruption != nil {
		points = nil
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

// gatherValid gathers the records of all valid frames, also of those after a lost one.
func (r *replay) gatherValid() (*wal.CorruptionError, error) {
	contents, err := r.scan()
	if err != nil {
		return nil, err
	}
	err = contents.Visit(func(frame wal.Sequence, record *wal.Record) error {
		r.gather(frame, record)
		return nil
	})
	if corruption, ok := errors.AsType[*wal.CorruptionError](err); ok {
		return corruption, nil
	}
	return contents.Corruption, err
}

// DiscardWAL replaces ReplayWAL for a corrupt WAL, on a node whose partitions have no other
// replicas. It writes the valid frames back, calls repair, which may open and change the logs, and
// removes the WAL. The recovery points stay, so OpenGroup ends a log at the first gap that a lost
// frame has left, and quarantines the rest as a torn tail. Only those in missing segments rise, so
// that the kept records count.
//
// After an error or a crash the call must be repeated, unless the WAL has ended. Once repair has
// been called, ReplayWAL fails until then, even if the lost files come back.
func DiscardWAL(s *statefile.File, groupDir func(seglog.GroupID) string, repair func() error) error {
	invariant.Check(s.WALLayout().Valid(), "data directory %s has no WAL to discard", s.Dir())
	r := newReplay(s, groupDir)
	_, err := r.gatherValid()
	if err == nil {
		err = r.restore()
	}
	if err == nil {
		err = r.keepMissing()
	}
	if err == nil {
		ofMissing := maps.Clone(r.ends)
		maps.DeleteFunc(ofMissing, func(g seglog.GroupID, end seglog.RecoveryPoint) bool { return r.runs[segmentID{g, end.Segment}] == nil })
		err = s.BeginWALDiscard(ofMissing) // the logs are about to change (invariant 14)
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
