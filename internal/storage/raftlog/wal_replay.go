package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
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
	// Missing is the number of groups whose files were not found whole. Their records are kept, and a
	// later replay writes them again.
	Missing int
	// Faults has the errors of the groups on whose segments the disk has failed. Their records are kept
	// too, and they do not count as Missing.
	Faults map[raftid.Group]error
}

// ReplayWAL makes the appends that only the WAL has kept durable in their segments, raises the
// recovery points over them, and removes the WAL. It must succeed after statefile.Open before a
// Raft group is opened or changed. groupDir returns a group's directory, and schema is the groups'
// Config.Sections.
//
// If the disk fails on a group's segment, only that group is affected; see ReplayReport.Faults.
// A *wal.CorruptionError changes nothing, and means that the node must not start. After any other
// error or a crash the WAL stays, and the call may be repeated, except after vfs.ErrSync.
func ReplayWAL(s *statefile.File, groupDir func(raftid.Group) string, schema snapshot.Schema) (ReplayReport, error) {
	r := newReplay(s, groupDir)
	return r.replayAll(func(last segmentID) bool { return r.wouldOpen(last, schema) })
}

// ReplayWALAndKeep is ReplayWAL for a command that does not open the groups. It keeps the records of
// each one until that group opens, so its files may still be replaced with a copy that lacks them.
func ReplayWALAndKeep(s *statefile.File, groupDir func(raftid.Group) string) error {
	_, err := newReplay(s, groupDir).replayAll(func(segmentID) bool { return false })
	return err
}

// replayAll is ReplayWAL. opens is as for keepIncomplete.
func (r *replay) replayAll(opens func(last segmentID) bool) (ReplayReport, error) {
	contents, err := r.scan()
	if err == nil && contents.Corruption != nil {
		err = contents.Corruption
	}
	if err == nil {
		err = r.run(opens)
	}
	if err != nil {
		return ReplayReport{}, fmt.Errorf("replay WAL: %w", vfs.WrapDiskFull(err))
	}

	report := ReplayReport{Groups: len(r.ends), Bytes: r.bytes}
	if len(r.faults) > 0 {
		report.Faults = r.faults
	}
	for _, g := range r.incomplete {
		if r.faults[g] == nil {
			report.Missing++
		}
	}
	return report, nil
}

// replay is the state of one read of the WAL. Nothing else uses the state file meanwhile.
type replay struct {
	state    *statefile.File
	groupDir func(raftid.Group) string
	runs     map[segmentID][]seglog.StoredRun      // yet to be written
	ends     map[raftid.Group]seglog.RecoveryPoint // of each group's last record
	// proven is ends without the records after a lost frame, so that a log has no gap before it.
	proven map[raftid.Group]seglog.RecoveryPoint
	// kept has the recovery points of the groups whose records an earlier replay has kept.
	kept map[raftid.Group]seglog.RecoveryPoint
	// faults has an error for each group on whose segments the disk has failed.
	faults map[raftid.Group]error
	// incomplete are the groups whose records are kept, ascending.
	incomplete []raftid.Group
	contents   *wal.Contents
	// bytes counts the data of all records, and buffered that since the last restore.
	bytes, buffered int64
}

// segmentID names a segment on a node.
type segmentID struct {
	group raftid.Group
	first raftid.Index
}

func newReplay(s *statefile.File, groupDir func(raftid.Group) string) *replay {
	return &replay{
		state:    s,
		groupDir: groupDir,
		proven:   map[raftid.Group]seglog.RecoveryPoint{},
		kept:     map[raftid.Group]seglog.RecoveryPoint{},
		faults:   map[raftid.Group]error{},
		runs:     map[segmentID][]seglog.StoredRun{},
		ends:     map[raftid.Group]seglog.RecoveryPoint{},
	}
}

// scan gathers the records that earlier replays have kept, and sets and returns r.contents.
func (r *replay) scan() (*wal.Contents, error) {
	err := r.state.VisitKept(func(g raftid.Group, record *wal.Record) {
		r.addKept(g, record)
		r.kept[g] = r.state.Recorded(g).RecoveryPoint
	})
	if err == nil {
		r.contents, err = wal.Scan(r.state.FS(), r.state.Dir(), r.state.WALLayout())
	}
	return r.contents, err
}

// addKept adds a record that an earlier replay has kept to runs.
func (r *replay) addKept(g raftid.Group, record *wal.Record) {
	id := segmentID{g, record.End.Segment}
	r.runs[id] = append(r.runs[id], seglog.StoredRun{Position: record.Position(), Bytes: record.Data[0]})
}

func (r *replay) run(opens func(last segmentID) bool) error {
	err := r.contents.Visit(func(frame wal.Sequence, record *wal.Record) error {
		r.addRecord(frame, record)
		if r.buffered < replayBufferBytes {
			return nil
		}
		return r.restoreAndForget()
	})

	// The WAL may have the only copy of its records. It ends only after they are durable in their
	// segments, and in a file of their own for each group that would not open.
	if err == nil {
		err = r.restore()
	}
	if err == nil {
		err = r.keepIncomplete(opens)
	}
	if err != nil {
		return err
	}
	return r.state.EndWAL(r.ends)
}

// addRecord adds a record to runs, unless it is void or known to be durable in its segment.
func (r *replay) addRecord(frame wal.Sequence, record *wal.Record) {
	group := r.state.Recorded(record.Group)
	if !group.Live || group.Replica != record.Replica || r.state.Voids(record.Group, frame) ||
		record.End.Index <= group.RecoveryPoint.Index {
		return
	}

	// Consecutive records of a segment form one run, which takes one write.
	id := segmentID{record.Group, record.End.Segment}
	runs := r.runs[id]
	if n := len(runs); n == 0 || runs[n-1].Position+int64(len(runs[n-1].Bytes)) != record.Position() {
		runs = append(runs, seglog.StoredRun{Position: record.Position()})
		r.runs[id] = runs
	}
	last := &runs[len(runs)-1]
	last.Bytes = append(last.Bytes, record.Data[0]...)

	r.ends[record.Group] = record.End
	if frame < r.contents.FirstLost {
		r.proven[record.Group] = record.End
	}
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

// restore writes and syncs the gathered runs. It notes the faults of the disk in r.faults, and returns
// other errors, such as a lack of space or file descriptors.
func (r *replay) restore() error {
	ids := r.segments()
	faults := make([]error, len(ids))
	err := inParallel(len(ids), func(i int) error {
		err := r.restoreSegment(ids[i])
		if vfs.IsUnreadable(err) {
			faults[i], err = err, nil
		}
		return err
	})

	for i, fault := range faults {
		if fault != nil {
			r.faults[ids[i].group] = fault
		}
	}
	return err
}

// restoreAndForget is restore for a WAL that is written back in rounds, to limit the memory.
func (r *replay) restoreAndForget() error {
	err := r.restore()
	clear(r.runs)
	r.buffered = 0
	return err
}

// restoreSegment writes the runs of one segment, unless its file is absent or holds another
// segment.
func (r *replay) restoreSegment(id segmentID) error {
	// The header is zero if it is corrupt, which does not show that the file is another segment.
	header, _, err := seglog.ReadHeader(r.state.FS(), r.path(id))
	if err == nil && (r.isOwn(header, id) || header == seglog.Header{}) {
		err = seglog.Restore(r.state.FS(), r.path(id), r.runs[id])
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// isOwn reports whether a header is that of a segment of this node's replica.
func (r *replay) isOwn(header seglog.Header, id segmentID) bool {
	return header.Cluster == r.state.Node().Cluster && header.Group == id.group &&
		header.Replica == r.state.Recorded(id.group).Replica && header.First == id.first
}

// inParallel calls do with the numbers below n, on as many goroutines as n segments need. Each of
// them stops at its first error.
func inParallel(n int, do func(i int) error) error {
	errs := make([]error, min(maxRestorers, 1+n/groupsPerRestorer))
	var restorers sync.WaitGroup
	for k := range errs {
		restorers.Go(func() {
			for i := k; i < n && errs[k] == nil; i += len(errs) {
				errs[k] = do(i)
			}
		})
	}
	restorers.Wait()
	return errors.Join(errs...)
}
