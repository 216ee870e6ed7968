package statefile

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// walState is what the state file says about the WAL.
type walState struct {
	layout wal.Layout
	// voided holds for a live replica the sequence up to which its WAL records are void. Each is at
	// least layout.Start.
	voided map[raftid.Group]wal.Sequence
}

func (w *walState) inUse() bool { return w.layout.Files > 0 }

// voids reports whether a group's records in a frame must not be replayed.
func (w *walState) voids(g raftid.Group, frame wal.Sequence) bool {
	return !w.inUse() || frame < w.layout.Start || frame <= w.voided[g]
}

func (w *walState) applyLayout(next wal.Layout) error {
	old := w.layout
	continues := next.Salt == old.Salt && next.FileBytes == old.FileBytes &&
		next.Files >= old.Files && next.Start >= old.Start
	switch {
	case next == wal.Layout{}: // the WAL has ended
	case !next.Valid():
		return fmt.Errorf("invalid WAL record: %d files of %d bytes, start %d", next.Files, next.FileBytes, next.Start)
	case w.inUse() && !continues:
		return errors.New("WAL record does not continue the previous one")
	}
	w.layout = next

	// Frames before the start are never replayed, so they need no void record.
	maps.DeleteFunc(w.voided, func(_ raftid.Group, upTo wal.Sequence) bool { return !w.inUse() || upTo < next.Start })
	return nil
}

func (w *walState) applyVoid(g raftid.Group, upTo wal.Sequence) error {
	if w.voids(g, upTo) {
		return fmt.Errorf("group %d: fence at frame %d voids nothing", g, upTo)
	}
	w.voided[g] = upTo
	return nil
}

// size returns the size in bytes of records.
func (w *walState) size() int64 {
	if !w.inUse() {
		return 0
	}
	return recordSize(recordWAL) + int64(len(w.voided))*recordSize(recordVoid)
}

// records returns the shortest list of records that adds up to the state.
func (w *walState) records() (list []stateRecord) {
	if w.inUse() {
		list = append(list, stateRecord{recordType: recordWAL, wal: w.layout})
	}
	for _, g := range slices.Sorted(maps.Keys(w.voided)) {
		list = append(list, stateRecord{recordType: recordVoid, group: g, voidUpTo: w.voided[g]})
	}
	return list
}

// VoidWALRecords records that a Raft group's WAL records up to a frame must not be replayed, and
// reports whether that needed a new record. Their segments must be synced.
//
// A WAL record holds bytes for a position in a segment, so it is right only while the log just
// grows. Suppose that frame 7 has a follower's entry 90, and that a new leader replaces this entry
// with a large one, which is synced in the segment and never enters the WAL. After a crash, a
// replay of frame 7 would write the old entry over the acknowledged new one. So the follower voids
// its records up to frame 7 before it truncates its log.
//
// The call does no I/O, and so works on a full disk. Its record precedes the next one in the file,
// such as the intent of the truncation, and SyncInterrupted syncs it before the log is opened
// again.
func (f *File) VoidWALRecords(g raftid.Group, frame wal.Sequence) (recorded bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err != nil || !f.table.groups[g].Live || f.table.wal.voids(g, frame) {
		return false
	}

	void := stateRecord{recordType: recordVoid, group: g, voidUpTo: frame}
	f.accept(void)
	f.noteInterrupted([]stateRecord{void})
	return true
}

// FailAndKeepWAL fails the state file, because a group's segment could not be synced and the WAL
// has its only durable copy. Neither an intent nor a new start can then void that copy.
func (f *File) FailAndKeepWAL(g raftid.Group, cause error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		f.err = fmt.Errorf("group %d needs the WAL to be replayed: %w", g, cause)
	}
	f.noteInterrupted([]stateRecord{{recordType: recordVoid, group: g}})
}

// WALLayout returns the written layout of the WAL, which is zero if there is no WAL.
func (f *File) WALLayout() wal.Layout {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.table.wal.layout
}

// RecordWALLayout durably records a layout. It panics unless that continues the previous layout.
func (f *File) RecordWALLayout(l wal.Layout) error {
	return f.appendAndSync(stateRecord{recordType: recordWAL, wal: l})
}

// Voids reports whether a Raft group's records in a WAL frame must not be replayed.
func (f *File) Voids(g raftid.Group, frame wal.Sequence) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.table.wal.voids(g, frame)
}

// EndWAL durably raises recovery points and records that there is no WAL, in one write, and then
// removes the WAL's files. All segments must be synced.
func (f *File) EndWAL(points map[raftid.Group]seglog.RecoveryPoint) error {
	if err := f.endReplay(points, wal.Layout{}); err != nil {
		return err
	}
	return wal.Remove(f.fs, f.dir)
}

// BeginWALDiscard durably raises recovery points and voids all records of a corrupt WAL, in one
// write. The logs may then change. The WAL counts as corrupt until EndWAL.
func (f *File) BeginWALDiscard(points map[raftid.Group]seglog.RecoveryPoint) error {
	layout := f.WALLayout()
	layout.Start = wal.Discarding
	return f.endReplay(points, layout)
}

// endReplay durably records recovery points, followed by a layout that leaves nothing to replay.
func (f *File) endReplay(points map[raftid.Group]seglog.RecoveryPoint, l wal.Layout) error {
	var records []stateRecord
	for _, g := range slices.Sorted(maps.Keys(points)) {
		records = append(records, recoveryPointRecord(g, points[g]))
	}

	// A crash leaves a prefix of the records, so the WAL cannot end without its recovery points.
	if err := f.appendAndSync(append(records, stateRecord{recordType: recordWAL, wal: l})...); err != nil {
		return err
	}
	f.unreplayed.Store(false)
	return nil
}

// Replayed holds the bytes that a replay of the WAL writes, by Raft group and segment.
type Replayed map[raftid.Group]map[raftid.Index][]seglog.StoredRun

// Preview raises recovery points in memory, as a replay of the WAL would. They are true only for
// segments that are read with the replayed bytes, so the File keeps those too. The File must come
// from Read, and nothing else may use it during the call.
func (f *File) Preview(bytes Replayed, points map[raftid.Group]seglog.RecoveryPoint) error {
	invariant.Check(errors.Is(f.err, errStateReadOnly), "preview of the WAL with a writable state file")
	f.previewed = bytes
	for _, g := range slices.Sorted(maps.Keys(points)) {
		if err := f.table.apply(recoveryPointRecord(g, points[g]), 0); err != nil {
			return err
		}
	}
	return nil
}

// Previewed returns a Raft group's bytes from Preview, or nil. The caller must not change them.
func (f *File) Previewed(g raftid.Group) map[raftid.Index][]seglog.StoredRun { return f.previewed[g] }

// CheckReplayed panics if the file is from a process whose WAL has not been replayed.
func (f *File) CheckReplayed() {
	invariant.Check(!f.unreplayed.Load(), "data directory %s is used before its WAL is replayed", f.dir)
}
