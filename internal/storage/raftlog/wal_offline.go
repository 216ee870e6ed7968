package raftlog

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// previewedRuns holds what PreviewWAL has replayed, by Raft group and segment.
type previewedRuns map[seglog.GroupID]map[seglog.Index][]seglog.StoredRun

// PreviewWAL replays the WAL in memory, for a state file from ReadState. Every function that reads a
// log with this state file then sees what it would after ReplayWAL. It changes nothing on disk, and
// keeps up to the size of the WAL in memory.
//
// After a *wal.CorruptionError the report is valid, and the logs read as DiscardWAL would leave them.
func (s *StateFile) PreviewWAL() (ReplayReport, error) {
	invariant.Check(errors.Is(s.err, errStateReadOnly), "preview of the WAL with a writable state file")
	r := s.newReplay(nil)
	corruption, err := r.gatherValid()
	if err != nil {
		return ReplayReport{}, err
	}
	s.previewed = previewedRuns{}
	for _, id := range r.segments() {
		if s.previewed[id.group] == nil {
			s.previewed[id.group] = map[seglog.Index][]seglog.StoredRun{}
		}
		s.previewed[id.group][id.first] = r.runs[id]
	}
	report := ReplayReport{Groups: len(r.ends), Bytes: r.bytes}
	if corruption != nil {
		return report, corruption
	}
	for _, point := range r.recoveryPoints() {
		if err := s.table.apply(point, 0); err != nil {
			return ReplayReport{}, fmt.Errorf("read WAL: %w", err)
		}
	}
	return report, nil
}

// segmentFS returns the file system through which the group's segments are read.
func (c Config) segmentFS() vfs.FS {
	if c.State == nil || c.State.previewed[c.Identity.Group] == nil {
		return c.FS
	}
	return seglog.Overlay(c.FS, c.State.previewed[c.Identity.Group])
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
// frame has left, and quarantines the rest as a torn tail. Only those in missing segments rise, so that
// the kept records count.
//
// After an error or a crash the call must be repeated, unless the WAL has ended. Once repair has been
// called, ReplayWAL fails until then, even if the lost files come back.
func (s *StateFile) DiscardWAL(groupDir func(seglog.GroupID) string, repair func() error) error {
	layout := s.table.wal.layout
	invariant.Check(s.table.wal.inUse(), "data directory %s has no WAL to discard", s.dir)
	r := s.newReplay(groupDir)
	_, err := r.gatherValid()
	if err == nil {
		err = r.restore()
	}
	if err == nil {
		err = r.keepMissing()
	}
	if err == nil {
		ofMissing := slices.DeleteFunc(r.recoveryPoints(), func(p stateRecord) bool { return r.runs[segmentID{p.group, p.segment}] == nil })
		layout.Start = wal.Discarding // voids all records, since the logs are about to change (invariant 14)
		err = s.record(append(ofMissing, stateRecord{recordType: recordWAL, wal: layout})...)
	}
	if err == nil {
		s.unreplayed.Store(false)
		err = repair()
	}
	if err == nil {
		err = s.endWAL()
	}
	if err != nil {
		return fmt.Errorf("discard WAL: %w", asFull(err))
	}
	return nil
}
