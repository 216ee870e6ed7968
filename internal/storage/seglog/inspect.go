package seglog

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Inspection is the result of Inspect.
type Inspection struct {
	// Segments lists the segment files, oldest first. A corrupt segment is described up to the
	// corruption; one with a bad header has offsets of -1 and no entries.
	Segments []SegmentInfo
	// Findings lists the corruption by Finding.Index. It is empty if Open would succeed.
	Findings []Finding
	// ReadErr is the error of the first unreadable page of a segment, or nil. The next read may succeed.
	ReadErr error
	// TornBytes is the length of the torn tail that Open would truncate.
	TornBytes int64
	// InvalidIndexes lists the index files of scanned segments that are missing or disagree with
	// the segment. Open rebuilds the index of each segment that it scans, which includes any
	// without an index. Other indexes are rebuilt by the first read that hits the error.
	InvalidIndexes []string
	// Runs lists the sequences of valid entries in file order.
	Runs []Run
	// EndsClean reports that only zeros follow the last run in its segment, and no segment after
	// it.
	EndsClean bool
	// Next and NextOffset follow the last entry that is known to have been in the log. If the end
	// of the log is corrupt they are lower bounds.
	Next       raftid.Index
	NextOffset batch.Offset
	// LogStart is the highest log start in the entries that were read, including those after
	// corruption. If LogStartLimit is higher, an unreadable entry moved the log start up to that
	// offset at most.
	LogStart, LogStartLimit batch.Offset
	// LostRange is the payload of the last entry of KindLostRange that was read, also after
	// corruption. LostRangeAt is its index, or 0 if there is no such entry.
	LostRange   []byte
	LostRangeAt raftid.Index
}

// Finding is one corrupt location.
type Finding struct {
	File     string
	Position int64 // in bytes
	Detail   string
	// Index is the first entry lost if the log is truncated before the corruption, or 0 if no such
	// truncation exists.
	Index  raftid.Index
	Offset batch.Offset // offset of that entry, or -1 if unknown
}

// inspector accumulates the result of Inspect.
type inspector struct {
	findings []Finding
	end      logPosition // furthest position known to have been in the log

	runs      []Run
	endsClean bool                  // the last run ends where its segment ends
	badEnd    map[raftid.Index]bool // segments with data after their tail

	logStart, logStartLimit batch.Offset
	lostRange               []byte
	lostRangeAt             raftid.Index
}

// extendEnd records that the log once reached index and offset.
func (v *inspector) extendEnd(index raftid.Index, offset batch.Offset) {
	v.end.index, v.end.offset = max(v.end.index, index), max(v.end.offset, offset)
}

// Inspect reads and validates a log as Open would, but continues after corruption as far as the
// files allow, and changes nothing. The log must not be open. OpenOptions.Visit is also called for
// segments after a corrupt one, which shows as a gap in its indexes. An unreadable page is
// corruption. The errors are other I/O errors, errors of Visit, *FormatError and *IdentityError.
func Inspect(cfg Config, opt OpenOptions) (Inspection, error) {
	cfg.FS = tolerantFS{FS: cfg.FS}
	return inspect(cfg, opt)
}

// inspect is Inspect on a tolerantFS.
func inspect(cfg Config, opt OpenOptions) (Inspection, error) {
	cfg, err := cfg.withDefaults()
	r := &recovery{cfg: cfg, opt: opt, inspector: &inspector{badEnd: map[raftid.Index]bool{}}}
	var result Inspection
	for _, step := range []func() error{
		r.list, r.readHeaders, r.scan, r.validateEnd, r.checkTailReadable, r.inspectRest,
		func() (err error) { result, err = r.inspection(); return err },
	} {
		if err == nil {
			err = step()
		}
	}
	if err = errors.Join(err, r.close()); err != nil {
		return Inspection{}, fmt.Errorf("inspect log %s: %w", cfg.Dir, err)
	}
	return result, nil
}

// reportBadHeader reports a segment without a valid header. Its entries count only where its index
// file lists them, since nothing else shows that the file belongs to this log.
func (r *recovery) reportBadHeader(s *segment, corruption *CorruptionError, before *logPosition) error {
	f := Finding{File: corruption.File, Position: corruption.Position, Detail: corruption.Detail, Index: s.first, Offset: -1}
	if before != nil {
		f.Index, f.Offset = before.index, before.offset
	} else if s.idx != nil {
		check := indexReader{file: s.idx}
		if b := check.next(); b != nil && parseRecord(b).position == headerSize {
			f.Offset = max(-1, parseRecord(b).offset)
		}
	}
	return r.reportCorruption(f)
}

// isCorrupt reports whether Inspect found corruption in a segment.
func (r *recovery) isCorrupt(s *segment) bool {
	return r.inspector != nil && (r.badHeaders[s.first] != nil ||
		slices.ContainsFunc(r.inspector.findings, func(f Finding) bool { return f.File == s.name }))
}

// checkTailReadable reports an unreadable page in what would otherwise be a torn tail. Open does not
// truncate that, because the page may have acknowledged entries and may be readable next time.
func (r *recovery) checkTailReadable() error {
	if r.bad == nil || r.isCorrupt(r.segments[len(r.segments)-1]) {
		return nil
	}

	s, w := r.segments[len(r.segments)-1], &r.window
	for at := s.tail.position; at < w.size; at += windowBytes {
		_, err := w.stored(at, min(windowBytes, w.size-at))
		if isInvalidEntry(err) {
			return r.reportCorruption(s.findingAt(s.tail, err.Error()))
		}
		if err != nil {
			return fmt.Errorf("read segment %s: %w", s.name, err)
		}
	}
	return nil
}

// inspectRest looks past each finding for further corruption and for the end of the log.
func (r *recovery) inspectRest() error {
	r.inspector.extendEnd(r.opt.RecoveryPoint.Index+1, 0)
	for k, s := range r.segments {
		r.inspector.extendEnd(s.first, 0)
		from := s.tail
		if r.badHeaders[s.first] != nil {
			r.extendEndFromIndex(s, s.tail)
			// the header is the corrupt entry
			r.inspector.endsClean, from = false, tail{entries: -1}
		} else {
			r.inspector.addRun(s, s.start(), s.tail, true, !r.inspector.badEnd[s.first])
		}
		if r.isCorrupt(s) {
			if err := r.findRunsAfter(s, from, k == len(r.segments)-1); err != nil {
				return fmt.Errorf("read segment %s: %w", s.name, err)
			}
		}
	}
	return nil
}

// findRunsAfter finds the runs that follow the corrupt entry at t in a segment.
func (r *recovery) findRunsAfter(s *segment, t tail, last bool) error {
	if err := r.window.open(s.file, windowBytes); err != nil {
		return err
	}
	if err := r.recoverLogStarts(s); err != nil {
		return err
	}
	var bad error // why the previous scan stopped
	for {
		from, found, err := r.resumeAfter(s, t)
		if err != nil {
			return err
		}
		if bad != nil && (found || !last) {
			// otherwise this is the end of the log, which may be torn
			if err := r.reportCorruption(s.findingAt(t, bad.Error())); err != nil {
				return err
			}
		}
		if !found {
			r.extendEndFromIndex(s, t)
			return nil
		}
		c := scanner{s: s, w: &r.window, tail: from}
		for {
			more, err := c.next()
			if err != nil {
				return err
			}
			if !more {
				break
			}
			r.inspector.noteEntry(s.first+raftid.Index(c.tail.entries)-1, c.entry)
		}
		t, bad = c.tail, c.bad
		r.inspector.addRun(s, from, t, false, bad == nil)
		if bad == nil {
			r.extendEndFromIndex(s, t)
			return nil
		}
	}
}

// extendEndFromIndex extends the known end by the consecutive index records after t.
func (r *recovery) extendEndFromIndex(s *segment, t tail) {
	if s.idx == nil || t.entries < 0 {
		return
	}
	check := indexReader{file: s.idx, at: int64(t.entries) * recordSize}
	for b := check.next(); b != nil; b = check.next() {
		rec := parseRecord(b)
		if int64(rec.position) != t.position || rec.length < frameHeaderSize || rec.offset < t.offset || rec.term < t.term {
			return
		}
		t = tail{entries: t.entries + 1, position: rec.end(), offset: rec.offset, term: rec.term}
		if rec.kind == KindBatch {
			t.offset++ // a batch has at least one record
		}
		r.inspector.extendEnd(s.first+raftid.Index(t.entries), t.offset)
	}
}

// inspection assembles the result.
func (r *recovery) inspection() (Inspection, error) {
	v := r.inspector
	i := Inspection{
		Runs: v.runs, EndsClean: v.endsClean, Next: v.end.index, NextOffset: v.end.offset,
		LogStart: v.logStart, LogStartLimit: v.logStartLimit,
		LostRange: v.lostRange, LostRangeAt: v.lostRangeAt,
	}
	for _, s := range r.segments {
		info := s.info(s.tail)
		if r.badHeaders[s.first] != nil {
			info.FirstOffset, info.NextOffset, info.Bytes = -1, -1, 0
		}
		i.Segments = append(i.Segments, info)
		i.ReadErr = cmp.Or(i.ReadErr, tolerantOf(s.file).Unreadable(0, math.MaxUint32))
		if r.invalidIndex[s.first] && s.unindexed == 0 {
			i.InvalidIndexes = append(i.InvalidIndexes, segmentName(r.cfg.Dir, s.first, indexSuffix))
		}
	}
	i.Findings = r.inspector.findings
	slices.SortStableFunc(i.Findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(a.Position, b.Position))
	})
	if len(i.Findings) == 0 && r.bad != nil {
		s := r.segments[len(r.segments)-1]
		size, err := r.window.endOfData(s.tail.position)
		if err != nil {
			return i, fmt.Errorf("read segment %s: %w", s.name, err)
		}
		i.TornBytes = size - s.tail.position
	}
	return i, nil
}

// FirstCorruption returns the first finding as a *CorruptionError, or nil.
func (i Inspection) FirstCorruption() error {
	if len(i.Findings) == 0 {
		return nil
	}
	f := i.Findings[0]
	return &CorruptionError{File: f.File, Position: f.Position, Detail: f.Detail}
}
