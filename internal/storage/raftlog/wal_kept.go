package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// A replay may find a group's last segment missing, for example because an operator has moved it.
// The other groups must start, so the WAL is removed, but it may have the only copy of that segment's
// end. The replay therefore keeps those bytes in a file of their own, and every later replay tries
// them again. Earlier segments need no such file, because they were synced when they were sealed.
//
// The file counts only while it ends at the replica's recovery point, and it is removed when the log
// opens or its loss is accepted. So it never overwrites newer entries (invariant 14).

const keptPrefix = "unreplayed-"

func (s *StateFile) keptPath(g seglog.GroupID) string {
	return filepath.Join(s.dir, fmt.Sprintf("%s%016x", keptPrefix, uint64(g)))
}

// gatherKept adds the bytes that earlier replays have kept to runs.
func (r *replay) gatherKept() error {
	s := r.state
	names, err := s.fs.List(s.dir)
	s.kept = map[seglog.GroupID]bool{}
	for _, name := range names {
		hex, ok := strings.CutPrefix(name, keptPrefix)
		number, err := strconv.ParseUint(hex, 16, 64)
		if !ok || err != nil {
			continue
		}
		g := seglog.GroupID(number)
		s.kept[g] = true
		records, err := s.readKept(g)
		if err != nil && !vfs.IsUnreadable(err) && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, record := range records {
			id := segmentID{g, record.End.Segment}
			r.runs[id] = append(r.runs[id], seglog.StoredRun{Position: record.Position(), Bytes: record.Data[0]})
		}
	}
	return err
}

// readKept returns nil if the group's file is corrupt or no longer counts. The recovery point then
// makes OpenGroup report any entries that the segment lacks.
func (s *StateFile) readKept(g seglog.GroupID) (_ []*wal.Record, err error) {
	file, err := s.fs.Open(s.keptPath(g))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	group := s.table.groups[g]
	size, err := file.Size()
	if err != nil || size > wal.FrameBytes(int64(group.RecoveryPoint.Position)) {
		return nil, err
	}
	frame := make([]byte, size)
	if n, err := file.ReadAt(frame, 0); n < len(frame) {
		return nil, err
	}
	records := wal.DecodeRecords(frame, s.owner.Cluster)
	if !slices.ContainsFunc(records, func(r *wal.Record) bool {
		return r.Group == g && r.Replica == group.Replica && r.End == group.RecoveryPoint
	}) {
		return nil, nil
	}
	return records, nil
}

// keepMissing durably keeps the runs that restore has left, and removes the files of deleted replicas.
func (r *replay) keepMissing() error {
	s := r.state
	for _, id := range r.segments() {
		end := r.ends[id.group]
		if end.Segment != id.first { // sealed, or kept already
			continue
		}
		var records []*wal.Record
		for _, run := range r.runs[id] {
			end.Position = uint32(run.Position) + uint32(len(run.Bytes))
			records = append(records, &wal.Record{Group: id.group, Replica: s.table.groups[id.group].Replica, End: end, Data: [][]byte{run.Bytes}})
		}
		file, err := writeDurable(s.fs, s.dir, s.keptPath(id.group), wal.EncodeRecords(records, s.owner.Cluster))
		if err == nil {
			err = file.Close()
		}
		if err != nil {
			return err
		}
		s.kept[id.group] = true
	}
	for _, g := range slices.Sorted(maps.Keys(s.kept)) {
		if s.table.groups[g].Live {
			continue
		}
		if err := s.removeKept(g); err != nil {
			return err
		}
	}
	return nil
}

// removeKept durably removes a group's file, if the replay has found or written one.
func (s *StateFile) removeKept(g seglog.GroupID) error {
	if !s.kept[g] {
		return nil
	}
	if err := s.fs.Remove(s.keptPath(g)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := s.fs.SyncDir(s.dir); err != nil {
		return fmt.Errorf("%w: %w", seglog.ErrSync, err)
	}
	return nil
}
