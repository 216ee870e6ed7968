package seglog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Salvage reads the intact entries of a log that Open rejects. It writes nothing and keeps no file
// open. The first read of a segment scans all of it, and later reads use that result, so a Salvage
// does not see what Patch repairs afterward. It is safe for concurrent use.
type Salvage struct {
	cfg Config

	mu       iolock.Mutex
	segments []salvagedSegment // nil until the first read
}

// salvagedSegment is what a Salvage knows about one segment.
type salvagedSegment struct {
	first        raftid.Index
	firstOffset  batch.Offset // -1 if the header is corrupt
	previousTerm batch.Term
	surveyed     bool
	stretches    []stretch
}

// NewSalvage returns a Salvage of a log that is not open.
func NewSalvage(cfg Config) *Salvage { return &Salvage{cfg: cfg} }

// Inspect is the function Inspect, except that a segment with a bad inode counts as empty and not as
// an error.
func (s *Salvage) Inspect(opt OpenOptions) (Inspection, error) {
	cfg := s.cfg
	cfg.FS = tolerantFS{FS: cfg.FS, skipsBadInodes: true}
	return inspect(cfg, opt)
}

// Starts returns First, FirstOffset and PreviousTerm of the segments whose headers are intact,
// oldest first.
func (s *Salvage) Starts() (starts []SegmentInfo, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	err = s.list()
	for _, known := range s.segments {
		if known.firstOffset >= 0 {
			starts = append(starts, SegmentInfo{First: known.first, FirstOffset: known.firstOffset, PreviousTerm: known.previousTerm})
		}
	}
	return starts, err
}

// Read appends to dst whole batches from the one that holds offset from, up to maxBytes in total,
// and stops before corruption. With minOne the first batch may exceed maxBytes. If no intact batch
// holds from, it returns a *CorruptionError that names the next intact offset.
func (s *Salvage) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	first, found, err := s.findOffset(from)
	if err != nil {
		return dst, fmt.Errorf("read offset %d: %w", from, err)
	}
	out := dst
	err = s.scan(first, found, func(_ tail, c *scanner) bool {
		if c.entry.Kind != KindBatch || c.tail.offset <= from {
			return true
		}
		if len(out)-len(dst)+len(c.entry.Data) > maxBytes && (!minOne || len(out) > len(dst)) {
			return false
		}
		out = append(out, c.entry.Data...)
		return true
	})
	if err != nil && len(out) == len(dst) {
		return dst, fmt.Errorf("read offset %d: %w", from, err)
	}
	return out, nil
}

// findOffset returns the segment and the stretch that hold an offset.
func (s *Salvage) findOffset(offset batch.Offset) (raftid.Index, stretch, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.list(); err != nil {
		return 0, stretch{}, err
	}
	lost := &CorruptionError{File: s.cfg.Dir, Detail: fmt.Sprintf("no intact record from offset %d on", offset)}
	for k := s.segmentOf(offset); k < len(s.segments); k++ {
		stretches, err := s.stretches(k)
		if err != nil {
			return 0, stretch{}, err
		}
		n := sort.Search(len(stretches), func(n int) bool { return stretches[n].to.offset > offset })
		if n > 0 {
			lost.File, lost.Position = segmentName(s.cfg.Dir, s.segments[k].first, logSuffix), stretches[n-1].to.position
		}
		if n < len(stretches) && stretches[n].from.offset <= offset {
			return s.segments[k].first, stretches[n], nil
		} else if n < len(stretches) {
			lost.Detail = fmt.Sprintf("the next intact record has offset %d", stretches[n].from.offset)
			break
		}
	}
	return 0, stretch{}, lost
}

// FindFrame returns the first intact frame of a kind that follows the offsets below next. It
// searches only the stretches that touch that offset, and returns ErrNoFrame if they have none.
func (s *Salvage) FindFrame(kind Kind, next batch.Offset) (frame Entry, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.list(); err != nil {
		return Entry{}, err
	}

	found := false
	visit := func(before tail, c *scanner) bool {
		if found = c.entry.Kind == kind && before.offset >= next; found {
			frame = c.entry
			frame.Data = slices.Clone(frame.Data)
		}
		return !found
	}

	for k := s.segmentOf(next - 1); k < len(s.segments) && s.segments[k].firstOffset <= next; k++ {
		stretches, err := s.stretches(k)
		if err != nil {
			return Entry{}, err
		}
		for _, r := range stretches {
			if next < r.from.offset || r.to.offset < next {
				continue
			}
			if err := s.scan(s.segments[k].first, r, visit); err != nil || found {
				return frame, err
			}
		}
	}
	return Entry{}, ErrNoFrame
}

// segmentOf returns the position of the last segment that is known to start at or below an offset,
// or 0. The caller must hold mu.
func (s *Salvage) segmentOf(offset batch.Offset) (position int) {
	for k, known := range s.segments {
		if known.firstOffset >= 0 && known.firstOffset <= offset {
			position = k
		}
	}
	return position
}

// Lend is Log.Lend for the intact entries.
func (s *Salvage) Lend(from raftid.Index, skip int) ([]byte, error) {
	first, found, err := s.findIndex(from)
	if err != nil {
		return nil, fmt.Errorf("lend entry %d: %w", from, err)
	}
	var l loan
	err = s.scan(first, found, func(before tail, c *scanner) bool {
		index := first + raftid.Index(before.entries)
		if index == from {
			l.previous = before.term
		}
		return index < from || l.add(c.entry, index, before.offset)
	})
	if err != nil && len(l.stored) == 0 {
		return nil, fmt.Errorf("lend entry %d: %w", from, err)
	}
	return l.encode(skip), nil
}

// findIndex returns the segment and the stretch that hold entry i.
func (s *Salvage) findIndex(i raftid.Index) (raftid.Index, stretch, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.list(); err != nil {
		return 0, stretch{}, err
	}
	k := sort.Search(len(s.segments), func(k int) bool { return s.segments[k].first > i }) - 1
	if k < 0 {
		return 0, stretch{}, ErrOutOfRange
	}
	stretches, err := s.stretches(k)
	if err != nil {
		return 0, stretch{}, err
	}
	first := s.segments[k].first
	n := slices.IndexFunc(stretches, func(r stretch) bool {
		return first+raftid.Index(r.from.entries) <= i && i < first+raftid.Index(r.to.entries)
	})
	if n < 0 {
		return 0, stretch{}, ErrOutOfRange
	}
	return first, stretches[n], nil
}

// list reads the segment headers once. The caller must hold mu.
func (s *Salvage) list() error {
	if s.segments != nil {
		return nil
	}
	firsts, err := listSegments(s.cfg)
	if err != nil {
		return err
	}
	segments := make([]salvagedSegment, len(firsts))
	for k, first := range firsts {
		file, err := openSuspect(s.cfg, first)
		if err != nil {
			return err
		}
		segments[k] = salvagedSegment{first: first, firstOffset: -1}
		if file.placed {
			segments[k].firstOffset, segments[k].previousTerm = file.firstOffset, file.previousTerm
		}
		if err := file.close(); err != nil {
			return err
		}
	}
	s.segments = segments
	return nil
}

// stretches surveys segment k once. The caller must hold mu.
func (s *Salvage) stretches(k int) ([]stretch, error) {
	known := &s.segments[k]
	if known.surveyed {
		return known.stretches, nil
	}
	file, err := openSuspect(s.cfg, known.first)
	if err != nil {
		return nil, err
	}
	v, err := file.survey(context.Background()) // a caller that gives up finds the result next time
	known.stretches, known.surveyed = v.stretches, err == nil
	return known.stretches, errors.Join(err, file.close())
}

// scan verifies the entries of a stretch again, and calls yield with each one and the tail before
// it until yield returns false.
func (s *Salvage) scan(first raftid.Index, r stretch, yield func(before tail, c *scanner) bool) (err error) {
	file, err := openSuspect(s.cfg, first)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.close()) }()
	for c := (scanner{s: file.segment, w: &file.r.window, tail: r.from}); c.tail.entries < r.to.entries; {
		before := c.tail
		if more, err := c.next(); err != nil {
			return err
		} else if !more {
			return file.corruptionAt(before.position, "entry is no longer intact")
		}
		if !yield(before, &c) {
			break
		}
	}
	return nil
}
