package seglog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// stretchBytes is the size at which a survey ends a stretch, and so about the most that a read scans
// to find its entry.
const stretchBytes = 1 << 20

// suspectSegment is a segment that may be corrupt anywhere, opened with handles of its own.
type suspectSegment struct {
	*segment
	r recovery // its window is on the segment
	// validHeader reports that the header is intact, and placed that the segment's first offset and
	// previous term are known, from the header or another source.
	validHeader, placed bool
}

// openSuspect opens the segment that starts at first. A missing file counts as empty. It fails for
// the file of another log or of a newer format.
func openSuspect(cfg Config, first raftid.Index) (*suspectSegment, error) {
	cfg.FS = tolerantFS{FS: cfg.FS, skipsBadInodes: true}
	s := &suspectSegment{segment: newSegment(cfg.Dir, logPosition{index: first}), r: recovery{cfg: cfg}}
	err := s.r.openFiles(s.segment)
	if errors.Is(err, fs.ErrNotExist) {
		s.setFile(missingFile{})
		err = nil
	}
	if err == nil {
		err = s.r.window.open(s.file, windowBytes)
	}
	if err == nil {
		err = s.r.readHeader(s.segment)
		s.validHeader, s.placed = err == nil, err == nil
	}
	if err != nil && !isInvalidEntry(err) {
		return nil, errors.Join(s.withPosition(0, err), s.close())
	}
	return s, nil
}

// stretch is a sequence of intact entries in one segment, given by the tails before and after it.
type stretch struct{ from, to tail }

// survey lists what is intact in a segment.
type survey struct {
	stretches []stretch
	// stops are the tails at which no intact entry follows: before each corrupt range, and at the
	// end of the segment.
	stops []tail
}

// survey scans the whole segment. After corruption it continues at the next entry that the index
// file or the corrupt entry's length leads to.
func (s *suspectSegment) survey(ctx context.Context) (v survey, err error) {
	t, more := s.start(), true
	if !s.placed {
		t, more, err = s.r.resumeAfter(s.segment, tail{entries: -1})
	}
	for more && err == nil {
		if t, err = s.surveyFrom(ctx, t, &v); err == nil {
			v.stops = append(v.stops, t)
			t, more, err = s.r.resumeAfter(s.segment, t)
		}
	}
	if err != nil {
		return survey{}, fmt.Errorf("scan segment %s: %w", s.name, err)
	}
	return v, nil
}

// surveyFrom adds the intact entries after t to v, and returns the tail after them.
func (s *suspectSegment) surveyFrom(ctx context.Context, t tail, v *survey) (tail, error) {
	c := scanner{s: s.segment, w: &s.r.window, tail: t}
	for from := t; ; {
		more, err := c.next()
		if more {
			t = c.tail
		}
		if t != from && (!more || t.position-from.position >= stretchBytes) {
			v.stretches, from = append(v.stretches, stretch{from, t}), t
		}
		if err == nil {
			err = ctx.Err()
		}
		if !more || err != nil {
			return t, err
		}
	}
}

// listSegments returns the first indexes of a log's segments, ascending. An index file between two
// segments shows that its segment is missing, which is then listed too.
func listSegments(cfg Config) ([]raftid.Index, error) {
	names, err := listUntrimmed(cfg)
	if err != nil {
		return nil, fmt.Errorf("list directory: %w", err)
	}
	var firsts []raftid.Index
	segments := 0 // the length of firsts up to the last segment file
	for _, name := range names {
		if first, ok := parseName(name, logSuffix); ok {
			firsts = append(firsts, first)
			segments = len(firsts)
		} else if first, ok := parseName(name, indexSuffix); ok && segments > 0 {
			firsts = append(firsts, first)
		}
	}
	return slices.Compact(firsts[:segments]), nil
}
