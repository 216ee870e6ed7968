package seglog

import (
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// scan reads the entries of all segments.
func (r *recovery) scan() error {
	var before *logPosition // end of the previous segment, or nil if that segment is corrupt
	for k, s := range r.segments {
		if corruption := r.badHeaders[s.first]; corruption != nil {
			if err := r.reportBadHeader(s, corruption, before); err != nil {
				return err
			}
			before = nil
			continue
		}

		// The segment's tail is still at its header, which must continue the previous segment.
		if here := s.next(); before != nil && *before != here {
			detail := fmt.Sprintf("segment starts at index %d, offset %d after term %d, "+
				"but the previous one ends at index %d, offset %d, term %d",
				here.index, here.offset, here.term, before.index-1, before.offset, before.term)
			gap := Finding{File: s.name, Index: before.index, Offset: before.offset, Detail: detail}
			if err := r.reportCorruption(gap); err != nil {
				return err
			}
		}

		complete, err := r.acceptUnscanned(k)
		if err == nil && !complete {
			complete, err = r.scanSegment(k)
		}
		if err != nil {
			return err
		}

		before = nil
		if complete {
			end := s.next()
			before = &end
		}
	}
	return nil
}

// acceptUnscanned derives the tail of segment k from its index and the next segment's header, if
// the segment is before OpenOptions.From. It returns false if the segment must be scanned.
func (r *recovery) acceptUnscanned(k int) (bool, error) {
	if k >= r.firstScanned || r.badHeaders[r.segments[k+1].first] != nil {
		return false, nil
	}

	// The index must have exactly one record for each entry up to the next segment.
	s := r.segments[k]
	end := r.segments[k+1].next()
	n := uint64(end.index - s.first) // at least 1
	if s.idx == nil || n > math.MaxUint32 {
		return false, nil
	}
	if size, err := s.idx.Size(); err != nil || size != int64(n)*recordSize {
		return false, nil
	}

	// The last record must describe the last entry, after which only zeros may follow.
	if err := r.head.open(s.file, headBytes); err != nil {
		return false, fmt.Errorf("stat segment: %w", err)
	}
	t := tail{entries: int(n), offset: end.offset, term: end.term}
	agrees, err := r.tailMatches(s, &t)
	if err == nil && agrees {
		agrees, err = r.head.zerosFrom(t.position)
	}

	// These reads would fail Open, so Inspect must scan for the entry that is affected.
	if !agrees || r.head.checkReadable(0, r.head.size) != nil {
		return false, err
	}
	s.tail = t
	return true, nil
}

// tailMatches reports whether the last index records, the last entry's header and the file size
// agree that the segment in r.head ends at t. It fills in t's position and maximum timestamp.
// Records have no checksum, so each field of the last one is checked against another source.
// Earlier records are checked when they are read (see Log.rebuildIndex).
func (r *recovery) tailMatches(s *segment, t *tail) (bool, error) {
	// If the segment has only one entry, its header stands in for the record before that.
	var before record
	last := record{
		kind:         KindEmpty,
		position:     headerSize,
		offset:       s.firstOffset,
		term:         s.previousTerm,
		maxTimestamp: -1,
	}
	start := max(t.entries-2, 0)
	check := indexReader{file: s.idx, at: int64(start) * recordSize}
	for n := start; n < t.entries; n++ {
		b := check.next()
		if b == nil || [3]byte(b[21:]) != [3]byte{} { // the padding after the kind
			return false, nil
		}
		before = last
		last = parseRecord(b)
	}

	// The last record must continue the one before it. Only a batch advances the offset.
	after := tail{position: before.end(), offset: last.offset, term: before.term, maxTimestamp: before.maxTimestamp}
	offsetFits := last.offset >= before.offset && (last.offset > before.offset) == (before.kind == KindBatch)
	if !last.follows(after) || !offsetFits || last.end() > r.head.size || last.term != t.term {
		return false, nil
	}

	// It must also agree with the header of its entry.
	b, err := r.head.at(int64(last.position), int64(min(last.length, batch.HeaderSize)))
	if err != nil {
		return false, fmt.Errorf("read segment %s: %w", s.name, err)
	}
	if last.checkHeader(b, s.first+raftid.Index(t.entries-1)) != nil {
		return false, nil
	}

	// That entry must end at the offset at which the next segment starts.
	next := last.offset
	timestamp := int64(-1)
	if h, ok := batch.ParseHeader(b); last.kind == KindBatch {
		if !ok || h.LastOffsetDelta < 0 {
			return false, nil
		}
		next = h.NextOffset()
		timestamp = h.MaxTimestamp
	}
	t.position = last.end()
	t.maxTimestamp = last.maxTimestamp
	return next == t.offset && last.maxTimestamp == max(before.maxTimestamp, timestamp), nil
}

// scanSegment reads segment k and reports whether it ends cleanly after its last valid entry.
func (r *recovery) scanSegment(k int) (complete bool, err error) {
	s := r.segments[k]
	last := k == len(r.segments)-1
	if err := r.window.open(s.file, windowBytes); err != nil {
		return false, fmt.Errorf("stat segment: %w", err)
	}

	c := scanner{s: s, w: &r.window, tail: s.start()}
	check := indexReader{file: s.idx}
	r.durable = c.tail
	for {
		r.matchRecoveryPoint(s, c.tail)
		more, err := c.next()
		if err != nil {
			return false, fmt.Errorf("read segment %s: %w", s.name, err)
		}
		if !more {
			break
		}

		check.compare(c.record)
		if last { // only the active segment keeps its records in memory
			s.records = append(s.records, c.record)
		}

		// A segment before OpenOptions.From is scanned only to find its tail.
		if k < r.firstScanned {
			continue
		}
		if err := r.visit(s.first+raftid.Index(c.tail.entries)-1, c.entry, c.header); err != nil {
			return false, err
		}
	}
	s.tail = c.tail

	// Index records are written after the sync, so the last segment's index may lag.
	r.invalidIndex[s.first] = !check.complete()
	s.indexUnreadable = s.indexUnreadable || check.unreadable
	if indexed := int(check.at / recordSize); last && check.endsEarly {
		r.indexLags = true
		s.unindexed = s.tail.entries - indexed
	}

	// A segment was durable before the next one was begun, even if that one is incomplete.
	// validateEnd judges the end of the last segment.
	if c.bad != nil && (!last || r.incomplete != nil) {
		detail := fmt.Sprintf("%v; this is not a torn write, because another segment follows", c.bad)
		err = r.reportCorruption(s.findingAt(s.tail, detail))
	}
	r.bad = c.bad
	if r.inspector != nil {
		r.inspector.badEnd[s.first] = c.bad != nil
	}
	return c.bad == nil, err
}

// findingAt returns a finding for corruption at t.
func (s *segment) findingAt(t tail, detail string) Finding {
	return Finding{
		File:     s.name,
		Position: t.position,
		Detail:   detail,
		Index:    s.first + raftid.Index(t.entries),
		Offset:   t.offset,
	}
}

func (r *recovery) visit(i raftid.Index, e Entry, h batch.Header) error {
	r.report.Entries++
	if r.inspector != nil {
		r.inspector.noteEntry(i, e)
	}
	if r.opt.Visit == nil {
		return nil
	}

	if e.Kind == KindBatch && !r.opt.WholeBatches && !h.Control() {
		e.Data = e.Data[:batch.HeaderSize:batch.HeaderSize]
	}
	if err := r.opt.Visit(i, e, h); err != nil {
		return fmt.Errorf("visit entry %d: %w", i, err)
	}
	return nil
}

// matchRecoveryPoint records whether the recovery point is at t, the end of an entry or header.
func (r *recovery) matchRecoveryPoint(s *segment, t tail) {
	here := RecoveryPoint{Index: s.first + raftid.Index(t.entries) - 1, Segment: s.first, Position: uint32(t.position)}
	if here == r.opt.RecoveryPoint {
		r.recoveryPointFound = true
		r.durable = t
	}
}

// validateEnd checks that the log may end where it does, and that a torn tail may be truncated.
func (r *recovery) validateEnd() error {
	if len(r.segments) == 0 || r.isCorrupt(r.segments[len(r.segments)-1]) {
		return nil
	}
	point := r.opt.RecoveryPoint
	from := r.segments[r.firstScanned].first
	last := r.segments[len(r.segments)-1]

	// The scan can have found the recovery point only if it has read that segment.
	known := point.Segment >= from
	// A trim may have replaced the segment of the recovery point with the first one, which is sealed.
	trimmed := len(r.segments) > 1 && point.Segment < r.segments[0].first && point.Index < r.segments[1].first

	ends := "log ends here"
	if r.bad != nil {
		ends = r.bad.Error()
	}

	detail := ""
	switch next := last.next().index; {
	case !known && !trimmed && point.Index >= from:
		return r.reportCorruption(Finding{
			File:   segmentName(r.cfg.Dir, point.Segment, logSuffix),
			Offset: -1,
			Detail: fmt.Sprintf("segment of the recovery point is missing or does not hold entry %d", point.Index),
		})

	case known && next <= point.Index:
		// Entries that were durable are missing or invalid.
		detail = fmt.Sprintf("%s; expected entry %d, because the recovery point is at entry %d",
			ends, next, point.Index)

	case known && !r.recoveryPointFound:
		return r.reportCorruption(Finding{
			File:     segmentName(r.cfg.Dir, point.Segment, logSuffix),
			Position: int64(point.Position),
			Index:    point.Index,
			Offset:   -1,
			Detail:   fmt.Sprintf("entry %d does not end at the recovery point", point.Index),
		})

	case r.opt.SameBoot:
		// The index file is current, and may prove more than the recovery point.
		why, err := r.evidenceOfCompleteWrite(last)
		if err != nil || why == "" {
			return err
		}
		detail = ends + why

	default:
		// A machine crash may have lost any page after the recovery point.
		return nil
	}
	return r.reportCorruption(last.findingAt(last.tail, detail))
}

// evidenceOfCompleteWrite explains why the data after the last valid entry of the last segment,
// which must be in the window, cannot be a torn write, or returns "". Entries are synced in order,
// and each before its index record is written.
func (r *recovery) evidenceOfCompleteWrite(s *segment) (string, error) {
	if s.idx == nil {
		return "", nil
	}

	check := indexReader{file: s.idx, at: int64(s.tail.entries) * recordSize}
	if b := check.next(); b != nil && parseRecord(b).follows(s.tail) {
		return fmt.Sprintf(", but the index shows that entry %d was completely written", s.next().index), nil
	}

	// The bad entry's own record may be corrupt too, but a later one proves as much.
	if r.bad == nil {
		return "", nil
	}
	_, valid, err := r.findValid(s, s.tail)
	if err != nil || valid == nil {
		return "", err
	}
	return fmt.Sprintf(", but a valid entry follows at byte %d", valid.position), nil
}

// follows reports whether r can describe the entry after t.
func (r record) follows(t tail) bool {
	return int64(r.position) == t.position && r.length >= frameHeaderSize && r.offset == t.offset &&
		(r.term == t.term || r.term > t.term && r.kind == KindEmpty) && r.maxTimestamp >= t.maxTimestamp
}

// findValid uses the index to find a valid entry after the bad one at t, in the segment in the
// window. It returns the entry's number and record.
func (r *recovery) findValid(s *segment, t tail) (int, *record, error) {
	if s.idx == nil {
		return 0, nil, nil
	}

	check := indexReader{file: s.idx, at: int64(t.entries+1) * recordSize}
	for n := t.entries + 1; ; n++ {
		b := check.next()
		if b == nil {
			return 0, nil, nil
		}

		// The record may be garbage, so the cheap checks come before the whole entry is read.
		rec := parseRecord(b)
		index := s.first + raftid.Index(n)
		if int64(rec.position) <= t.position || rec.length < frameHeaderSize || rec.end() > r.window.size {
			continue
		}
		head, err := r.window.at(int64(rec.position), int64(min(rec.length, batch.HeaderSize)))
		if err != nil {
			return 0, nil, err
		}
		if rec.checkHeader(head, index) != nil {
			continue
		}

		complete, err := r.window.entry(int64(rec.position), int64(rec.length))
		if isInvalidEntry(err) {
			continue
		}
		if err != nil {
			return 0, nil, err
		}

		// An entry of a kind from a newer version also counts as valid.
		at := logPosition{index: index, offset: rec.offset, term: rec.term}
		if _, _, err := parseEntry(complete, at); !isInvalidEntry(err) {
			return n, &rec, nil
		}
	}
}
