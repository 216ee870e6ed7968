package seglog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// OpenOptions holds what is known about a log besides its files.
type OpenOptions struct {
	// RecoveryPoint is the last stored recovery point. The zero value, or a point before the first
	// entry, means unknown.
	RecoveryPoint RecoveryPoint
	// From is the first index of the first segment to scan, verify and visit, or 0 for all
	// segments. Older segments were durable when that one was started and are only opened.
	From raftid.Index
	// SameBoot reports that the machine has not restarted since the last write. The last segment's
	// index file is then current, and shows which entries after the recovery point were synced.
	SameBoot bool
	// Visit is called for each scanned entry in order. Data is the first batch.HeaderSize bytes of
	// a batch, or a whole transaction marker or payload of a frame, and is valid only during the
	// call. An error aborts Open. If Open fails later, the caller must discard what it has visited.
	Visit func(raftid.Index, Entry, batch.Header) error
	// WholeBatches makes Visit receive each batch with its records.
	WholeBatches bool
}

// Report describes what Open found and repaired.
type Report struct {
	Entries int // entries scanned, from OpenOptions.From on
	// TruncatedBytes is the length of the torn tail that was truncated, and QuarantineFile its
	// copy. No copy is made of a single partial, unindexed entry after a process crash.
	TruncatedBytes int64
	QuarantineFile string
	// RebuiltIndexes lists the index files that were missing or disagreed with their segment.
	RebuiltIndexes []string
	// UnwrittenIndexes lists those of them that the disk has kept from being replaced. They are held
	// in memory.
	UnwrittenIndexes []string
	// CompletedIndex is the last segment's index file if it only lacked its last records, as it does
	// when a process ends between a write and the segment's sync.
	CompletedIndex string
	// RewrittenBytes is the number of bytes after the recovery point that were written again. It is
	// 0 after a clean shutdown.
	RewrittenBytes int64
}

// Open opens a log and verifies it, including checksums, from OpenOptions.From on. It returns a
// *CorruptionError for corruption, a *FormatError for a newer format and an *IdentityError for
// another replica's file, all before it changes anything.
//
//   - Everything up to the recovery point, and every segment but the last, must be intact.
//   - The last segment may have a torn tail. After a machine crash or a failed fsync, any page that
//     was not synced may be missing: the log ends at the first bad entry, and the rest goes to a
//     quarantine file. In the same boot, an indexed entry and all before it are known to have been
//     synced, so a bad or missing one is corruption.
//   - The newest segment is removed if its header is incomplete and nothing follows: the process
//     crashed while creating it.
//   - Trailing zeros in a file are a clean end.
//   - Everything after the recovery point is rewritten in place and synced. After a failed fsync,
//     reads return data that is not on disk and that another fsync alone would not write.
//   - Index files that disagree with their segment, or on which the disk fails, are rebuilt.
//   - For a segment before From, Open checks only the header, the size, the end of the index and
//     the last entry's header. If they disagree, it scans the segment without visiting it. Reads
//     detect corruption elsewhere in the segment.
func Open(cfg Config, opt OpenOptions) (*Log, Report, error) {
	cfg, err := cfg.withDefaults()
	r := &recovery{cfg: cfg, opt: opt}

	steps := []func() error{
		// These steps only read, so a log that they reject stays as it is.
		r.list,
		r.readHeaders,
		r.scan,
		r.validateEnd,

		// The indexes come last, because an index record claims that its entry is durable.
		r.removeLeftovers,
		r.discardUnreadableIndexes,
		func() error { return r.withNewIndexes(r.truncateTornTail) },
		func() error { return r.withNewIndexes(r.rewrite) },
		func() error { return r.withNewIndexes(r.repairIndexes) },
		r.freeSpareSpace,
	}
	for _, step := range steps {
		if err == nil {
			err = step()
		}
	}
	if err != nil {
		return nil, r.report, fmt.Errorf("open log %s: %w", cfg.Dir, errors.Join(err, r.close()))
	}

	l := &Log{cfg: cfg, segments: r.segments, marks: map[raftid.Index]corruptionMark{}}
	if r.hasMarker {
		// The scanned segments have just been verified, so only older ones keep a corruption mark.
		l.loadMarks(r.segments[:r.firstScanned])
	}
	return l, r.report, nil
}

// recovery is the state of one Open or Inspect.
type recovery struct {
	cfg       Config
	opt       OpenOptions
	report    Report
	head      window // for small reads
	window    window
	inspector *inspector // set by Inspect; if nil, the first corruption is an error

	segments     []*segment
	firstScanned int      // number of the first segment to scan
	incomplete   *segment // the newest segment, if its header is incomplete
	leftover     []string // names of orphaned files
	hasMarker    bool     // there is a corruption marker

	badHeaders   map[raftid.Index]*CorruptionError // segments with a bad header, which Inspect skips
	invalidIndex map[raftid.Index]bool             // segments whose index file disagrees with them
	// segments whose index file was given up because the disk failed on it
	discardedIndexes []raftid.Index
	// the recovery point is at the end of an entry or header
	recoveryPointFound bool
	// the last segment's tail at the recovery point, or its start if the point is not in it
	durable tail
	// the last segment's index file is valid, but ends before the tail
	indexLags bool
	// why the last segment has data after its last valid entry
	bad error
}

// reportCorruption returns a *CorruptionError for Open. For Inspect it records f and returns nil.
func (r *recovery) reportCorruption(f Finding) error {
	if r.inspector == nil {
		return &CorruptionError{File: f.File, Position: f.Position, Detail: f.Detail}
	}
	r.inspector.findings = append(r.inspector.findings, f)
	return nil
}

// close closes all files.
func (r *recovery) close() error {
	var errs []error
	for _, s := range r.segments {
		errs = append(errs, s.close())
	}
	if r.incomplete != nil {
		errs = append(errs, r.incomplete.close())
	}
	return errors.Join(errs...)
}

// list finds the files of the log.
func (r *recovery) list() error {
	names, err := listUntrimmed(r.cfg)
	if err != nil {
		return fmt.Errorf("list directory: %w", err)
	}
	r.invalidIndex = map[raftid.Index]bool{}
	r.badHeaders = map[raftid.Index]*CorruptionError{}
	r.hasMarker = slices.Contains(names, markerName)

	exists := map[raftid.Index]bool{}
	for _, name := range names {
		isLog := strings.HasSuffix(name, logSuffix)
		if !isLog && !strings.HasSuffix(name, indexSuffix) {
			continue
		}

		first, ok := parseName(name, name[len(name)-len(logSuffix):])
		switch {
		case !ok:
			f := Finding{File: filepath.Join(r.cfg.Dir, name), Offset: -1, Detail: "invalid segment or index file name"}
			if err := r.reportCorruption(f); err != nil {
				return err
			}
		case isLog:
			exists[first] = true
			// The names have equal length, so they are sorted by index.
			r.segments = append(r.segments, newSegment(r.cfg.Dir, logPosition{index: first}))
		}
	}

	// A crash can leave an index without its segment, or an unfinished quarantine file.
	for _, name := range names {
		first, ok := parseName(name, indexSuffix)
		if ok && !exists[first] || strings.HasSuffix(name, quarantineSuffix+vfs.TemporarySuffix) {
			r.leftover = append(r.leftover, name)
		}
	}
	return r.findFirst()
}

// findFirst finds the first segment to scan.
func (r *recovery) findFirst() error {
	if len(r.segments) == 0 {
		return r.reportCorruption(Finding{File: r.cfg.Dir, Offset: -1, Detail: "log has no segment"})
	}
	if r.opt.From == 0 {
		return nil
	}

	k := slices.IndexFunc(r.segments, func(s *segment) bool { return s.first == r.opt.From })
	r.firstScanned = max(k, 0)
	if k < 0 {
		return r.reportCorruption(Finding{
			File:   segmentName(r.cfg.Dir, r.opt.From, logSuffix),
			Offset: -1,
			Detail: "the segment at which recovery starts is missing",
		})
	}
	return nil
}

// readHeaders opens the segment and index files and reads the header frames.
func (r *recovery) readHeaders() error {
	for k, s := range r.segments {
		if err := r.openFiles(s); err != nil {
			return err
		}

		// A crash during a roll can leave the newest segment without a valid header.
		err := r.readHeader(s)
		if isInvalidEntry(err) && k > r.firstScanned && k == len(r.segments)-1 {
			if err = r.checkIncomplete(s, err); err == nil {
				r.segments = r.segments[:k]
				r.incomplete = s
			}
		}

		// Inspect goes on after corruption, and reports it during the scan.
		err = s.withPosition(0, err)
		if corruption, ok := errors.AsType[*CorruptionError](err); ok && r.inspector != nil {
			r.badHeaders[s.first] = corruption
			err = nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// openFiles opens a segment and its index file, if there is one, and points r.head at the segment.
func (r *recovery) openFiles(s *segment) error {
	file, err := r.cfg.FS.Open(s.name)
	if err != nil {
		return fmt.Errorf("open segment: %w", err)
	}
	s.setFile(file)

	// An index that is missing or cannot be opened is rebuilt later.
	idx, err := r.cfg.FS.Open(segmentName(r.cfg.Dir, s.first, indexSuffix))
	switch {
	case err == nil:
		vfs.MarkDerived(idx)
		s.idx = idx
	case vfs.IsUnreadable(err):
		s.indexUnreadable = true
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("open index: %w", err)
	}

	if err := r.head.open(file, headBytes); err != nil {
		return fmt.Errorf("stat segment: %w", err)
	}
	return nil
}

func isInvalidEntry(err error) bool {
	_, ok := err.(invalidEntryError)
	return ok
}

// readHeader reads the header frame of the segment in r.head.
func (r *recovery) readHeader(s *segment) error {
	b, err := readCandidate(&r.head, 0)
	if err != nil {
		return err
	}

	id, at, err := parseHeader(b)
	switch {
	case err != nil:
		return err
	case id != r.cfg.Identity:
		return &IdentityError{File: s.name, Want: r.cfg.Identity, Got: id}
	case at.index != s.first:
		return s.corruptionAt(0, fmt.Sprintf("header has first index %d, which differs from the file name", at.index))
	}
	s.begin(at)
	return nil
}

// checkIncomplete returns nil if the newest segment, in r.head, has only zeros after the header's
// space and an empty index. Otherwise its bad header is corruption, because a header is durable
// before the first entry is written.
func (r *recovery) checkIncomplete(s *segment, bad error) error {
	zeros, err := r.head.zerosFrom(headerSize)
	indexed := int64(0)
	if err == nil && s.idx != nil {
		indexed, err = s.idx.Size()
	}

	if err == nil && (!zeros || indexed > 0) {
		detail := fmt.Sprintf("%v, but it was completely written before the entries after it or its index", bad)
		err = s.corruptionAt(0, detail)
	}
	return err
}
