package seglog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// pacedFile reads from the disk and not from the page cache, and reports each read.
type pacedFile struct {
	vfs.File
	pace func(bytes int) error
}

func (f pacedFile) ReadAt(b []byte, off int64) (int, error) {
	if err := f.pace(len(b)); err != nil {
		return 0, err
	}
	f.DropCache(off, int64(len(b)))
	return f.File.ReadAt(b, off)
}

// Scrub verifies the segment that starts at first, up to its current end, through handles of its
// own. It marks a corrupt segment and returns the *CorruptionError, and it rebuilds a sealed
// segment's index that is wrong. pace is called before each read, and its error ends the call. A
// segment that is not in the log, or is truncated, removed or closed meanwhile, is ErrOutOfRange.
func (l *Log) Scrub(first raftid.Index, pace func(bytes int) error) error {
	v := l.view()
	k := slices.IndexFunc(v.segments, func(s *segment) bool { return s.first == first })
	if k < 0 {
		return ErrOutOfRange
	}
	s, sealed := v.segments[k], k < len(v.segments)-1
	if err := l.flushBuffer(v); err != nil {
		return err
	}
	validIndex, err := l.scrub(s, v.tailOf(k), sealed, pace)
	corruption, corrupt := errors.AsType[*CorruptionError](err)
	l.mu.RLock()
	closed := l.closed
	l.mu.RUnlock()
	switch {
	case closed || !l.has(s):
		return errSegmentRemoved
	case corrupt:
		l.markCorrupt(corruption)
	case err == nil && sealed && !validIndex:
		l.removal.Lock()
		s.rescanned, s.rebuildErr = false, nil
		l.removal.Unlock()
		if _, err = l.rebuildIndex(&CorruptionError{File: s.name}); errors.Is(err, fs.ErrNotExist) {
			l.markCorrupt(&CorruptionError{File: s.name}) // Patch creates the file
		}
	}
	return err
}

// scrub scans a segment up to end, and reports whether a sealed one's index file agrees.
func (l *Log) scrub(of *segment, end tail, sealed bool, pace func(int) error) (validIndex bool, err error) {
	s := newSegment(l.cfg.Dir, logPosition{index: of.first, offset: of.firstOffset, term: of.previousTerm})
	file, err := l.cfg.FS.Open(s.name)
	if err != nil {
		return false, s.readFailure(0, err)
	}
	s.file = pacedFile{file, pace}
	defer func() { err = errors.Join(err, s.close()) }()
	if _, inMemory := of.idx.(*memoryIndex); inMemory {
		s.idx = of.idx
	} else if sealed {
		if idx, err := l.cfg.FS.Open(segmentName(l.cfg.Dir, s.first, indexSuffix)); err == nil {
			s.idx = pacedFile{idx, pace}
		} else if !errors.Is(err, fs.ErrNotExist) && !vfs.IsUnreadable(err) {
			return false, fmt.Errorf("open index: %w", err)
		}
	}
	if err := s.verifyHeader(l.cfg.Identity); errors.Is(err, errHeaderChanged) {
		return false, s.corruptionAt(0, err.Error())
	} else if err != nil {
		return false, s.readFailure(0, err)
	}
	check := indexReader{file: s.idx}
	reached, err := s.scanTo(&window{}, end.entries, func(r record) error {
		check.compare(r)
		return nil
	})
	if _, corrupt := errors.AsType[*CorruptionError](err); err != nil && !corrupt {
		return false, s.readFailure(reached.position, err)
	}
	if err == nil {
		err = pace(0) // an index read that was canceled is no mismatch
	}
	return check.complete(), err
}
