package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

const (
	// replayBufferBytes is how much of the WAL is gathered in memory before it is written back.
	replayBufferBytes = 64 << 20
	// Up to maxRestorers goroutines write and sync segments, one per groupsPerRestorer Raft groups.
	maxRestorers, groupsPerRestorer = 16, 8
)

// ReplayReport describes what ReplayWAL wrote back to the segments.
type ReplayReport struct {
	Groups int
	Bytes  int64
	// Missing is the number of segments that were not found whole. A later replay completes those
	// that return.
	Missing int
}

// ReplayWAL makes the appends that only the WAL has kept durable in their segments, raises the
// recovery points over them, and removes the WAL. It must succeed after statefile.Open before a
// Raft group is opened or changed. groupDir returns a group's directory.
//
// A *wal.CorruptionError changes nothing, and means that the node must not start. After any other
// error or a crash the WAL stays, and the call may be repeated, except after vfs.ErrSync.
func ReplayWAL(s *statefile.File, groupDir func(seglog.GroupID) string) (ReplayReport, error) {
	r := newReplay(s, groupDir)
	contents, err := r.scan()
	if err == nil && contents.Corruption != nil {
		err = contents.Corruption
	}
	if err == nil {
		err = r.run(contents)
	}
	if err != nil {
		return ReplayReport{}, fmt.Errorf("replay WAL: %w", vfs.WrapDiskFull(err))
	}
	return ReplayReport{Groups: len(r.ends), Bytes: r.bytes, Missing: len(r.runs)}, nil
}

// replay is the state of one read of the WAL. Nothing else uses the state file meanwhile.
type replay struct {
	state    *statefile.File
	groupDir func(seglog.GroupID) string
	runs     map[segmentID][]seglog.StoredRun        // yet to be written
	ends     map[seglog.GroupID]seglog.RecoveryPoint // of each group's last record
	missing  map[segmentID]bool
	// bytes counts the data of all records, and buffered that since the last restore.
	bytes, buffered int64
}

// segmentID names a segment on a node.
type segmentID struct {
	group seglog.GroupID
	first seglog.Index
}

func newReplay(s *statefile.File, groupDir func(seglog.GroupID) string) *replay {
	return &replay{
		state: s, groupDir: groupDir, missing: map[segmentID]bool{},
		runs: map[segmentID][]seglog.StoredRun{}, ends: map[seglog.GroupID]seglog.RecoveryPoint{},
	}
}

func (r *replay) scan() (*wal.Contents, error) {
	err := r.state.VisitKept(func(g seglog.GroupID, record *wal.Record) {
		id := segmentID{g, record.End.Segment}
		r.runs[id] = append(r.runs[id], seglog.StoredRun{Position: record.Position(), Bytes: record.Data[0]})
	})
	if err != nil {
		return nil, err
	}
	return wal.Scan(r.state.FS(), r.state.Dir(), r.state.WALLayout())
}

func (r *replay) run(contents *wal.Contents) error {
	err := contents.Visit(func(frame wal.Sequence, record *wal.Record) error {
		r.gather(frame, record)
		if r.buffered < replayBufferBytes {
			return nil
		}
		return r.restore()
	})
	if err == nil {
		err = r.restore()
	}
	if err == nil {
		err = r.keepMissing()
	}
	if err != nil {
		return err
	}
	return r.state.EndWAL(r.ends)
}

// gather adds a record to runs, unless it is void or known to be durable in its segment.
func (r *replay) gather(frame wal.Sequence, record *wal.Record) {
	group := r.state.Recorded(record.Group)
	if !group.Live || group.Replica != record.Replica || r.state.Voids(record.Group, frame) ||
		record.End.Index <= group.RecoveryPoint.Index {
		return
	}
	id := segmentID{record.Group, record.End.Segment}
	runs := r.runs[id]
	if n := len(runs); n == 0 || runs[n-1].Position+int64(len(runs[n-1].Bytes)) != record.Position() {
		runs = append(runs, seglog.StoredRun{Position: record.Position()})
		r.runs[id] = runs
	}
	last := &runs[len(runs)-1]
	last.Bytes = append(last.Bytes, record.Data[0]...)
	r.ends[record.Group] = record.End
	r.bytes += record.DataBytes()
	r.buffered += record.DataBytes()
}

func (r *replay) path(id segmentID) string { return seglog.SegmentPath(r.groupDir(id.group), id.first) }

// segments returns the keys of runs in order.
func (r *replay) segments() []segmentID {
	return slices.SortedFunc(maps.Keys(r.runs), func(a, b segmentID) int {
		return cmp.Or(cmp.Compare(a.group, b.group), cmp.Compare(a.first, b.first))
	})
}

// restore writes and syncs the gathered runs, and leaves those of a group's last segment if that is
// missing. The raised recovery point makes OpenGroup report a lost segment.
func (r *replay) restore() error {
	ids := r.segments()
	errs := make([]error, min(maxRestorers, 1+len(r.ends)/groupsPerRestorer))
	missing := make([]bool, len(ids))
	var restorers sync.WaitGroup
	for k := range errs {
		restorers.Go(func() {
			for i := k; i < len(ids) && errs[k] == nil; i += len(errs) {
				missing[i], errs[k] = r.restoreSegment(ids[i])
			}
		})
	}
	restorers.Wait()
	for i, id := range ids {
		// An incomplete file has its full size once it has been written to, so the first result stays.
		r.missing[id] = r.missing[id] || missing[i]
		if !r.missing[id] {
			delete(r.runs, id)
		}
	}
	r.buffered = 0
	return errors.Join(errs...)
}

// restoreSegment writes the runs of one segment, unless its file is absent or holds another
// segment. The segment counts as missing in those cases, and also if its file is too short or has
// no valid header. It is never missing if the replica has a later segment, because retention may
// have removed it.
func (r *replay) restoreSegment(id segmentID) (missing bool, _ error) {
	s, runs := r.state, r.runs[id]
	group := s.Recorded(id.group)
	isOwn := func(header seglog.Header, first seglog.Index) bool {
		return header.Cluster == s.Node().Cluster && header.Group == id.group && header.Replica == group.Replica && header.First == first
	}
	header, size, err := seglog.ReadHeader(s.FS(), r.path(id))
	if err == nil && (isOwn(header, id.first) || header == seglog.Header{}) {
		err = seglog.Restore(s.FS(), r.path(id), runs)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	// A gap after the recovery point is a lost frame, and not a sign of an incomplete file.
	point := group.RecoveryPoint
	incomplete := point.Segment == id.first && size < min(int64(point.Position), runs[0].Position)
	if isOwn(header, id.first) && !incomplete {
		return false, nil
	}
	names, _ := s.FS().List(r.groupDir(id.group))
	return !slices.ContainsFunc(names, func(name string) bool {
		first, ok := parseSegmentName(name)
		if !ok || first <= id.first {
			return false
		}
		later, _, _ := seglog.ReadHeader(s.FS(), r.path(segmentID{id.group, first}))
		return isOwn(later, first)
	}), nil
}

// keepMissing durably keeps the runs that restore has left, and removes the files of deleted
// replicas.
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
			records = append(records, &wal.Record{Group: id.group, Replica: s.Recorded(id.group).Replica, End: end, Data: [][]byte{run.Bytes}})
		}
		if err := s.Keep(id.group, records); err != nil {
			return err
		}
	}
	return s.RemoveKeptOfDeleted()
}
