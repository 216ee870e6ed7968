package repair

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// scrubFileCost is the bytes that a file counts for besides its size, so that the rate also
	// limits how many small files are read. Opening them takes CPU time, which an idle node with
	// thousands of partitions would notice.
	scrubFileCost = 1 << 20
	// filesPauseSeconds is how much of scrubFileCost is paid in one sleep. Waking an idle process
	// takes more CPU time than reading a small file.
	filesPauseSeconds = 2
)

// A position within a log is the index at or after which the next segment starts. After the
// segments it is prefixBase plus an offset, and the prefix files that end above that offset are
// next. runsBase is the same for the key runs, which come last.
const (
	prefixBase = raftid.Index(1 << 63)
	runsBase   = raftid.Index(3 << 62)
)

// Reader reads the files of logs back from the disk for the Scrubber and the Verifier, and reports
// the corrupt ones to Faults.
type Reader struct {
	logs   *Logs
	faults *Faults
	pacer  *pacing.Pacer
	fatal  func(error)

	bytes, findings atomic.Int64
}

// NewReader returns a Reader that calls fatal after a failed fsync.
func NewReader(logs *Logs, faults *Faults, pacer *pacing.Pacer, fatal func(error)) *Reader {
	return &Reader{logs: logs, faults: faults, pacer: pacer, fatal: fatal}
}

// reading is one goroutine's use of a Reader. It ends with ctx.
type reading struct {
	*Reader
	ctx      context.Context
	rate     int64 // in bytes per second
	fileCost int   // scrubFileCost, or 0
	// obsolete, if set, is asked before each segment whether to give up.
	obsolete func() bool
	// advanced, if set, gets the position within the log after each file.
	advanced func(position raftid.Index)

	task  *pacing.Task // nil before the first read
	limit pacing.Limit
	// files is the sum of fileCost that the limit has not been charged yet.
	files int64
	// incomplete is set once a file was not read for another reason than corruption.
	incomplete bool
}

// readLog verifies the files of an open log from a position on.
func (r *reading) readLog(s *storedLog, position raftid.Index) {
	for _, segment := range s.log.Segments().Segments() {
		if segment.First < position {
			continue
		}
		if r.obsolete != nil && r.obsolete() {
			r.incomplete = true
			return
		}

		r.readSegment(s, segment.First)
		if r.ctx.Err() != nil {
			return
		}
		position = segment.First + 1
		r.advanceTo(position)
	}

	r.readManifest(s)
	r.readPrefix(s, position)
}

func (r *reading) advanceTo(position raftid.Index) {
	if r.advanced != nil {
		r.advanced(position)
	}
}

// readSegment verifies a segment and its snapshot.
func (r *reading) readSegment(s *storedLog, first raftid.Index) {
	r.chargeFile()

	// The Repairer rereads the segments that are known to be corrupt.
	var segmentErr error
	marked := func(c seglog.CorruptSegment) bool { return c.First == first }
	if log := s.log.Segments(); !slices.ContainsFunc(log.CorruptSegments(), marked) {
		segmentErr = log.Scrub(first, r.pace)
	}
	snapshotErr := s.log.ScrubSnapshot(first, r.pace)
	if r.ctx.Err() != nil || r.logs.get(s.group()) != s {
		return // the log was closed meanwhile
	}

	// A corrupt segment reaches Faults through Faults.Watch, but a snapshot does not.
	r.report(s, segmentErr, snapshotErr)
	if datadir.IsCorruption(snapshotErr) {
		r.logs.setBadSnapshot(s, first, true)
		r.faults.Add(s.suspect())
	}
}

// readManifest verifies a log's manifest, and rewrites a corrupt one.
func (r *reading) readManifest(s *storedLog) {
	found, err := s.log.Prefix().ScrubManifest()
	if errors.Is(err, vfs.ErrSync) {
		r.fatal(err)
	}

	r.report(s, found, err)
	if found != nil && err == nil {
		s.logger.Warn("rewrote corrupt manifest; check this disk")
	}
}

// readPrefix verifies a log's prefix files and key runs from a position on.
func (r *reading) readPrefix(s *storedLog, position raftid.Index) {
	store := s.log.Prefix()
	for _, f := range store.Manifest().AllFiles() {
		end := prefixBase + raftid.Index(f.Next)
		if f.IsKeyRun() {
			end = runsBase + raftid.Index(f.Next)
		}
		if end <= position {
			continue
		}

		r.chargeFile()
		err := store.VerifyFile(f, r.pace)
		if r.ctx.Err() != nil || errors.Is(err, fs.ErrClosed) {
			return
		}

		r.report(s, err)
		position = end
		r.advanceTo(position)
	}
}

// report logs and counts the results of reading a log's files.
func (r *reading) report(s *storedLog, results ...error) {
	for _, err := range results {
		switch {
		case err == nil:
		case datadir.IsCorruption(err):
			r.findings.Add(1)
			s.logger.Error("scrubber found corruption", "error", err)
		case errors.Is(err, seglog.ErrOutOfRange), errors.Is(err, fs.ErrClosed):
			// The file was deleted or closed meanwhile.
		default:
			r.incomplete = true
			s.logger.Warn("failed to scrub a file", "error", err)
		}
	}
}

// chargeFile counts fileCost against the rate.
func (r *reading) chargeFile() { r.files += int64(r.fileCost) }

// pace waits until a read is within the rate, and may rest. It fails once ctx has ended.
func (r *reading) pace(bytes int) error {
	if r.task == nil {
		r.task = r.pacer.Start(r.ctx)
	}

	charged := int64(bytes)
	if r.files/filesPauseSeconds >= r.rate {
		charged += r.files
		r.files = 0
	}

	err := r.task.StepWithin(&r.limit, charged, r.rate)
	r.bytes.Add(int64(bytes))
	return err
}
