package raftlog

import (
	"errors"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// This file decides whose records a replay keeps after the WAL is removed.
//
// Suppose that an operator has moved a partition's directory away after a crash, and is copying it
// back when the node starts. The replay writes the WAL's records into the incomplete segment, the
// partition does not open, and the operator copies the files again. The new copy lacks those
// records, so they must still be somewhere else.
//
// A file's size does not show that it is incomplete: a crash also leaves a short segment, a copy
// may allocate its whole size first, and any other file may be the one that is missing. So a start
// first checks each log, and keeps the records of every one that would not open. A command keeps the
// records of all logs that it leaves closed.
//
// The records are also kept if the disk fails while they are written back. After a failed fsync the
// segment reads as complete although the disk may lack them, so restoreKept writes them once more
// before the log is used.

// restoreKept writes and syncs the records that a replay has kept for a group, if there are any.
func restoreKept(cfg Config) error {
	g := cfg.Identity.Group
	records, err := cfg.State.Kept(g)
	if len(records) == 0 || err != nil {
		return err
	}

	r := newReplay(cfg.State, func(raftid.Group) string { return cfg.Dir })
	for _, record := range records {
		r.addKept(g, record)
	}
	return r.restoreSegment(segmentID{g, records[0].End.Segment})
}

// keepIncomplete durably keeps the records of the groups that are not about to open, and removes
// those of deleted replicas. opens is called, concurrently, with the last segment of each group.
func (r *replay) keepIncomplete(opens func(last segmentID) bool) error {
	r.findIncomplete(opens)

	// The records of earlier rounds are no longer in memory, so all are read again.
	again := newReplay(r.state, r.groupDir)
	again.contents = r.contents
	if len(r.incomplete) > 0 {
		err := r.contents.Visit(func(frame wal.Sequence, record *wal.Record) error {
			if _, found := slices.BinarySearch(r.incomplete, record.Group); found {
				again.addRecord(frame, record)
			}
			return nil
		})
		// DiscardWAL has stopped at the same invalid record.
		if _, corrupt := errors.AsType[*wal.CorruptionError](err); err != nil && !corrupt {
			return err
		}
	}

	for _, g := range slices.Sorted(maps.Keys(again.ends)) {
		if err := r.state.Keep(g, again.lastRecords(g)); err != nil {
			return err
		}
	}
	return r.state.RemoveKeptOfDeleted()
}

// lastRecords returns the gathered runs of a group's last segment. Earlier segments were synced
// when they were sealed.
func (r *replay) lastRecords(g raftid.Group) (records []*wal.Record) {
	end := r.ends[g]
	for _, run := range r.runs[segmentID{g, end.Segment}] {
		end.Position = uint32(run.Position) + uint32(len(run.Bytes))
		records = append(records, &wal.Record{
			Group:   g,
			Replica: r.state.Recorded(g).Replica,
			End:     end,
			Data:    [][]byte{run.Bytes},
		})
	}
	return records
}

// findIncomplete sets r.incomplete.
func (r *replay) findIncomplete(opens func(last segmentID) bool) {
	ends := maps.Clone(r.kept)
	maps.Copy(ends, r.ends)
	groups := slices.Sorted(maps.Keys(ends))

	complete := make([]bool, len(groups))
	_ = inParallel(len(groups), func(i int) error {
		last := segmentID{groups[i], ends[groups[i]].Segment}
		complete[i] = r.faults[last.group] == nil && opens(last) || r.isSealed(last)
		return nil
	})

	for i, g := range groups {
		if !complete[i] {
			r.incomplete = append(r.incomplete, g)
		}
	}
}

// isSealed reports whether the replica has a later segment. Every whole copy of this one then has
// its records, or retention has removed it.
func (r *replay) isSealed(id segmentID) bool {
	names, _ := r.state.FS().List(r.groupDir(id.group))
	return slices.ContainsFunc(names, func(name string) bool {
		first, ok := parseSegmentName(name)
		if !ok || first <= id.first {
			return false
		}
		later := segmentID{id.group, first}
		header, _, _ := seglog.ReadHeader(r.state.FS(), r.path(later))
		return r.isOwn(header, later)
	})
}

// wouldOpen reports whether the group with a given last segment has all its files, and an intact
// log up to its last record. Any error counts as no, which only keeps records for longer.
func (r *replay) wouldOpen(last segmentID, schema snapshot.Schema) bool {
	header, _, err := seglog.ReadHeader(r.state.FS(), r.path(last))
	if err != nil || !r.isOwn(header, last) {
		return false
	}
	cfg := Config{
		FS:       r.state.FS(),
		Dir:      r.groupDir(last.group),
		Identity: header.Identity,
		State:    r.state,
		Sections: schema,
	}

	found, err := findSnapshots(cfg)
	if err != nil {
		return false
	}
	store, err := prefix.Open(cfg.prefix(), found.names)
	if err != nil {
		return false
	}

	recorded, _ := r.state.Group(last.group)
	if point, ok := r.ends[last.group]; ok {
		recorded.RecoveryPoint = point
	}
	bounds := prefix.Inspection{CleanPoint: store.Manifest().CleanPoint, KeysEnd: store.Manifest().KeysEnd}
	return checkOpenable(cfg, found.newest, recorded, bounds) == nil
}
