package raftlog

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// walState is what the state file says about the WAL.
type walState struct {
	layout wal.Layout
	// fences holds for a live replica the sequence up to which its WAL records are void. Each is at
	// least layout.Start.
	fences map[seglog.GroupID]wal.Sequence
}

func (w *walState) inUse() bool { return w.layout.Files > 0 }

// voids reports whether a group's records in a frame must not be replayed.
func (w *walState) voids(g seglog.GroupID, frame wal.Sequence) bool {
	return !w.inUse() || frame < w.layout.Start || frame <= w.fences[g]
}

func (w *walState) applyLayout(next wal.Layout) error {
	old := w.layout
	switch {
	case next == wal.Layout{}:
	case !next.Valid():
		return fmt.Errorf("invalid WAL record: %d files of %d bytes, start %d", next.Files, next.FileBytes, next.Start)
	case w.inUse() && (next.Salt != old.Salt || next.FileBytes != old.FileBytes || next.Files < old.Files || next.Start < old.Start):
		return errors.New("WAL record does not continue the previous one")
	}
	w.layout = next
	maps.DeleteFunc(w.fences, func(_ seglog.GroupID, fence wal.Sequence) bool { return !w.inUse() || fence < next.Start })
	return nil
}

func (w *walState) applyFence(g seglog.GroupID, fence wal.Sequence) error {
	if w.voids(g, fence) {
		return fmt.Errorf("group %d: fence at frame %d voids nothing", g, fence)
	}
	w.fences[g] = fence
	return nil
}

// size returns the size in bytes of records.
func (w *walState) size() int64 {
	if !w.inUse() {
		return 0
	}
	return recordSize(recordWAL) + int64(len(w.fences))*recordSize(recordFence)
}

// records returns the shortest list of records that adds up to the state.
func (w *walState) records() (list []stateRecord) {
	if w.inUse() {
		list = append(list, stateRecord{recordType: recordWAL, wal: w.layout})
	}
	for _, g := range slices.Sorted(maps.Keys(w.fences)) {
		list = append(list, stateRecord{recordType: recordFence, group: g, fence: w.fences[g]})
	}
	return list
}

// fenceWAL voids a group's WAL records up to a frame (invariant 14). Their segments must be synced.
// The record is accepted even on a full disk. It is written before the next one, and synced before
// the group is opened again.
func (s *StateFile) fenceWAL(g seglog.GroupID, frame wal.Sequence) (recorded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil || !s.table.groups[g].Live || s.table.wal.voids(g, frame) {
		return false
	}
	fence := stateRecord{recordType: recordFence, group: g, fence: frame}
	s.accept(fence)
	s.markInterrupted([]stateRecord{fence})
	return true
}

// keepWAL fails the state file, because a group's segment could not be synced and the WAL has its
// only durable copy. Neither an intent nor a new start can then void that copy.
func (s *StateFile) keepWAL(g seglog.GroupID, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.err = fmt.Errorf("group %d needs the WAL to be replayed: %w", g, cause)
	}
	s.markInterrupted([]stateRecord{{recordType: recordFence, group: g}})
}

// endWAL durably records that there is no WAL, and then removes its files. All segments must be
// synced.
func (s *StateFile) endWAL(last ...stateRecord) error {
	if err := s.record(append(last, stateRecord{recordType: recordWAL})...); err != nil {
		return err
	}
	s.unreplayed.Store(false)
	return wal.Remove(s.fs, s.dir)
}

// checkReplayed panics if the file is from a process whose WAL has not been replayed.
func (s *StateFile) checkReplayed() {
	invariant.Check(!s.unreplayed.Load(), "data directory %s is used before its WAL is replayed", s.dir)
}
