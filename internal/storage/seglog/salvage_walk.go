package seglog

import (
	"errors"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Walk calls visit with the intact entries from index from on, in order and across corruption,
// which shows as a gap in the indexes. A corrupt transaction marker that batch.CorrectMarker can
// correct counts as intact. The data is valid during the call. An error from visit ends the walk.
func (s *Salvage) Walk(from raftid.Index, visit func(raftid.Index, Entry, batch.Header) error) error {
	firsts, err := listSegments(s.cfg)
	if err != nil {
		return err
	}

	// Two segments overlap after an interrupted BeginSegment.
	visitOnce := func(index raftid.Index, e Entry, h batch.Header) error {
		if index < from {
			return nil
		}
		from = index + 1
		return visit(index, e, h)
	}

	for k, first := range firsts {
		if k+1 < len(firsts) && firsts[k+1] <= from {
			continue
		}
		file, err := openSuspect(s.cfg, first)
		if err != nil {
			return err
		}
		if err := errors.Join(file.walk(visitOnce), file.close()); err != nil {
			return err
		}
	}
	return nil
}

// walk is Salvage.Walk for one whole segment.
func (s *suspectSegment) walk(visit func(raftid.Index, Entry, batch.Header) error) (err error) {
	t, more := s.start(), true
	if !s.placed {
		t, more, err = s.r.resumeAfter(s.segment, tail{entries: -1})
	}

	for more && err == nil {
		if t, err = s.walkIntact(t, visit); err != nil {
			return err
		}
		if err = s.visitCorruptMarker(t, visit); err != nil {
			return err
		}
		t, more, err = s.r.resumeAfter(s.segment, t)
	}
	return err
}

// walkIntact visits the consecutive intact entries after t, and returns the tail after them.
func (s *suspectSegment) walkIntact(t tail, visit func(raftid.Index, Entry, batch.Header) error) (tail, error) {
	c := scanner{s: s.segment, w: &s.r.window, tail: t}
	for {
		index := s.first + raftid.Index(c.tail.entries)
		more, err := c.next()
		if more {
			err = visit(index, c.entry, c.header)
		}
		if !more || err != nil {
			return c.tail, err
		}
	}
}

// visitCorruptMarker visits the invalid entry after t if it is a marker that can be corrected.
func (s *suspectSegment) visitCorruptMarker(t tail, visit func(raftid.Index, Entry, batch.Header) error) error {
	if t.position+int64(batch.MarkerSize) > s.r.window.size {
		return nil
	}
	stored, err := s.r.window.at(t.position, int64(batch.MarkerSize))
	if err != nil || s.r.window.checkReadable(t.position, t.position+int64(batch.MarkerSize)) != nil {
		return err
	}

	marker, h, ok := batch.CorrectMarker(stored)
	if !ok {
		return nil
	}
	batch.SetOffsetAndTerm(marker, t.offset, t.term)
	h.BaseOffset, h.Term = t.offset, t.term
	return visit(s.first+raftid.Index(t.entries), Entry{Kind: KindBatch, Term: t.term, Data: marker}, h)
}
