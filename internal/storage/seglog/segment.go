package seglog

import (
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	logSuffix   = ".log"
	indexSuffix = ".idx"
	nameDigits  = 20
)

// HeaderBytes is the size of an empty segment.
const HeaderBytes = headerSize

// segment is a segment file with its index file. Unless noted, fields are immutable once readers
// can see the segment.
type segment struct {
	first        raftid.Index
	firstOffset  batch.Offset
	previousTerm batch.Term    // term of entry first-1
	name         string        // path of the segment file
	file, idx    vfs.File      // nil only before first use, if creation failed or the index is missing
	buffered     *bufferedFile // file, if the segment belongs to a Log
	// indexUnreadable means that the disk failed when Open opened or read the index file.
	indexUnreadable bool

	// Guarded by Log.mu while the segment is active, and immutable once it is sealed.
	tail    tail
	records []record // nil once sealed: records are then read from idx
	// unindexed counts the last records, which idx lacks until their entries are synced. Only the
	// appender uses it.
	unindexed int

	// For a sealed segment, guarded by Log.removal.
	rescanned  bool  // a read hit corruption and the segment was rescanned
	rebuildErr error // why the index rebuild failed, other than corruption
	// unwritten stands in for an index that a full disk has kept from being rebuilt. Readers need
	// no lock.
	unwritten atomic.Pointer[[]record]
}

// tail is the state of a segment after its last entry.
type tail struct {
	entries      int
	position     int64        // where the next entry starts
	offset       batch.Offset // of the next batch
	term         batch.Term   // of the last entry, or of the entry before an empty segment
	maxTimestamp int64        // largest in the segment, -1 before any batch
}

// newSegment returns a segment that starts at the given position, without opening files.
func newSegment(dir string, at logPosition) *segment {
	s := &segment{name: segmentName(dir, at.index, logSuffix)}
	s.begin(at)
	return s
}

func (s *segment) setFile(file vfs.File) {
	s.buffered = &bufferedFile{directFile: directFile{File: file}}
	s.file = s.buffered
}

// begin sets the segment's start position, as stored in its header.
func (s *segment) begin(at logPosition) {
	s.first = at.index
	s.firstOffset = at.offset
	s.previousTerm = at.term
	s.tail = s.start()
}

// start returns the tail of the segment without entries.
func (s *segment) start() tail {
	return tail{position: headerSize, offset: s.firstOffset, term: s.previousTerm, maxTimestamp: -1}
}

func segmentName(dir string, first raftid.Index, suffix string) string {
	return filepath.Join(dir, fmt.Sprintf("%0*d%s", nameDigits, first, suffix))
}

// parseName returns the first index encoded in a file name. ok is false if the name is not valid
// for suffix.
func parseName(name, suffix string) (first raftid.Index, ok bool) {
	digits, found := strings.CutSuffix(name, suffix)
	if !found || len(digits) != nameDigits {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return raftid.Index(n), err == nil && n > 0
}

// next returns the position of the entry after the tail.
func (s *segment) next() logPosition {
	return logPosition{index: s.first + raftid.Index(s.tail.entries), offset: s.tail.offset, term: s.tail.term}
}

// create creates the files of a new segment and makes its header and name durable. After an error,
// another call resumes where it stopped.
func (s *segment) create(cfg Config) error {
	if err := s.writeHeader(cfg); err != nil {
		return err
	}
	if err := s.sync(); err != nil {
		return err
	}
	if err := cfg.syncDir(); err != nil {
		return err
	}

	// Open rebuilds a missing index, so this file needs no sync.
	return s.createIndex(cfg)
}

func (s *segment) writeHeader(cfg Config) error {
	if s.file == nil {
		file, err := cfg.FS.Create(s.name)
		if err != nil {
			return fmt.Errorf("create segment: %w", err)
		}
		s.setFile(file)
	}

	header := appendHeader(nil, cfg.Identity, logPosition{index: s.first, offset: s.firstOffset, term: s.previousTerm})
	if _, err := s.file.WriteAt(header, 0); err != nil {
		return fmt.Errorf("write segment header: %w", err)
	}
	return nil
}

func (s *segment) createIndex(cfg Config) error {
	if s.idx == nil {
		idx, err := cfg.FS.Create(segmentName(cfg.Dir, s.first, indexSuffix))
		if err != nil {
			return fmt.Errorf("create index: %w", err)
		}
		vfs.MarkDerived(idx)
		s.idx = idx
	}
	return nil
}

func (s *segment) sync() error {
	if err := s.file.SyncData(); err != nil {
		return fmt.Errorf("sync segment: %w: %w", vfs.ErrSync, err)
	}
	return nil
}

// completeIndex writes the records that the index file lacks. Their entries must be durable,
// because Open takes an index record as proof of that. It encodes them in buf, which it returns for
// reuse.
func (s *segment) completeIndex(buf []byte) ([]byte, error) {
	if s.unindexed == 0 {
		return buf, nil
	}

	buf = buf[:0]
	for _, r := range s.records[s.indexed():] {
		buf = r.appendTo(buf)
	}
	if _, err := s.idx.WriteAt(buf, int64(s.indexed())*recordSize); err != nil {
		return buf, fmt.Errorf("write index: %w", err)
	}
	s.unindexed = 0
	return buf, nil
}

// indexed returns the number of records in the index file.
func (s *segment) indexed() int { return s.tail.entries - s.unindexed }

func (s *segment) syncIndex() error {
	if err := s.idx.SyncData(); err != nil {
		return fmt.Errorf("sync index: %w: %w", vfs.ErrSync, err)
	}
	return nil
}

// truncateToTail durably removes the bytes after the tail. It truncates the index first, so that a
// process crash in between leaves no record without its entry.
func (s *segment) truncateToTail() error {
	if err := s.truncateIndex(); err != nil {
		return err
	}
	if err := s.file.Truncate(s.tail.position); err != nil {
		return fmt.Errorf("truncate segment: %w", err)
	}
	return s.sync()
}

// truncateIndex removes the records after the tail from the index file, if there is one.
func (s *segment) truncateIndex() error {
	if s.idx == nil {
		return nil
	}
	if err := s.idx.Truncate(int64(s.indexed()) * recordSize); err != nil {
		return fmt.Errorf("truncate index: %w", err)
	}
	return nil
}

// close closes the open files.
func (s *segment) close() error {
	var errs []error
	for _, f := range []vfs.File{s.file, s.idx} {
		if f != nil {
			errs = append(errs, f.Close())
		}
	}
	return errors.Join(errs...)
}

const pageBytes = vfs.PageBytes

// readPrefix fills b from position on. If a part is unreadable, it returns the number of bytes
// before the first bad page, so that the entries there can still be served.
func (s *segment) readPrefix(b []byte, position int64) (int, error) {
	if readFull(s.file, b, position) == nil {
		return len(b), nil
	}

	// Reading one page at a time finds the first bad one.
	for n := 0; n < len(b); {
		at := position + int64(n)
		page := b[n:min(len(b), n+int(pageBytes-at%pageBytes))]
		read, err := s.file.ReadAt(page, at)
		n += read
		if read < len(page) {
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return n, s.readFailure(position+int64(n), err)
		}
	}
	return len(b), nil
}

// corruptionAt returns a *CorruptionError for a position in the segment.
func (s *segment) corruptionAt(position int64, detail string) error {
	return &CorruptionError{File: s.name, Position: position, Detail: detail}
}

// withPosition adds the file and position to a parse error. An invalidEntryError becomes a
// *CorruptionError.
func (s *segment) withPosition(position int64, err error) error {
	var bad invalidEntryError
	var format *FormatError
	switch {
	case errors.As(err, &bad):
		return s.corruptionAt(position, string(bad))
	case errors.As(err, &format):
		format.File, format.Position = s.name, position
	}
	return err
}

// Config holds the location, identity and segment limits of a log.
type Config struct {
	FS       vfs.FS
	Dir      string // must exist
	Identity Identity
	// SegmentBytes is the maximum segment size, exceeded only by a single larger entry or by the
	// one behind a keys frame. 0 means 1 GiB. Positions are 32-bit, so the limit is 4 GiB - 1.
	SegmentBytes int64
	// SegmentEntries is the maximum number of entries per segment. It limits the active segment's
	// in-memory index (32 bytes per entry) and the scan at startup. 0 means 262,144.
	SegmentEntries int
	// AlignedFrom, unless it is 0, is the lowest index that the log can have. A segment then begins at
	// every multiple of SegmentEntries after it, wherever the previous one began.
	AlignedFrom raftid.Index
	// SoftLimits lets Append exceed the limits of a segment if there are no inodes for the next one.
	SoftLimits bool
	// SegmentKeyBytes is the maximum size of a segment's keys frames, exceeded only by a single larger
	// one. It limits the memory of a restart, which holds them until they are applied. 0 means 32 MiB.
	SegmentKeyBytes int64
	// Pacer, if set, sizes the steps in which the copy of a trimmed segment is synced.
	Pacer *pacing.Pacer
}

// syncDir makes the names of the log's files durable.
func (c Config) syncDir() error {
	if err := c.FS.SyncDir(c.Dir); err != nil {
		return fmt.Errorf("sync directory: %w: %w", vfs.ErrSync, err)
	}
	return nil
}

func (c Config) withDefaults() (Config, error) {
	if c.SegmentBytes == 0 {
		c.SegmentBytes = 1 << 30
	}
	if c.SegmentEntries == 0 {
		c.SegmentEntries = 1 << 18
	}
	if c.SegmentBytes < 0 || c.SegmentBytes > math.MaxUint32 || c.SegmentEntries < 0 {
		return c, fmt.Errorf("segment limits out of range: %d bytes, %d entries", c.SegmentBytes, c.SegmentEntries)
	}
	return c, nil
}
