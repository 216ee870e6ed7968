package seglog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// view is an immutable snapshot of the log for readers (L6). It needs no lock, because the appender
// only adds data after its ends.
type view struct {
	segments []*segment
	tail     tail     // of the last segment
	records  []record // of the last segment
}

func (l *Log) view() view {
	l.mu.RLock()
	defer l.mu.RUnlock()
	s := l.segments[len(l.segments)-1]
	return view{segments: l.segments, tail: s.tail, records: s.records}
}

// tailOf returns the tail of segment k.
func (v view) tailOf(k int) tail {
	if k == len(v.segments)-1 {
		return v.tail
	}
	return v.segments[k].tail // sealed
}

func (v view) firstIndex() Index { return v.segments[0].first }

func (v view) lastIndex() Index {
	return v.segments[len(v.segments)-1].first + Index(v.tail.entries) - 1
}

// each calls yield with the records of segment k, starting at record n, until it returns false.
func (v view) each(k, n int, yield func(record) bool) error {
	if k == len(v.segments)-1 {
		for _, r := range v.records[n:] {
			if !yield(r) {
				return nil
			}
		}
		return nil
	}
	s := v.segments[k]
	chunk := make([]record, min(recordsPerRead, s.tail.entries-n))
	for n < s.tail.entries {
		chunk = chunk[:min(len(chunk), s.tail.entries-n)]
		if err := s.readRecords(n, chunk); err != nil {
			return err
		}
		for _, r := range chunk {
			if !yield(r) {
				return nil
			}
		}
		n += len(chunk)
	}
	return nil
}

// readRecords reads index records of a sealed segment. The file has no checksum and may have been
// corrupted since Open or Append, so records that point outside the segment are rejected.
func (s *segment) readRecords(n int, dst []record) error {
	if records := s.unwritten.Load(); records != nil && n+len(dst) <= len(*records) {
		copy(dst, (*records)[n:])
		return nil
	}
	if err := readRecords(s.idx, n, dst); err != nil {
		return s.readFailure(0, err)
	}
	for i, r := range dst {
		if r.position < headerSize || r.length < frameHeaderSize || r.end() > s.tail.position {
			return s.corruptionAt(int64(r.position), fmt.Sprintf(
				"index has entry %d here with %d bytes, outside the segment's entries", s.first+Index(n+i), r.length))
		}
	}
	return nil
}

// segmentOf returns the number of the segment for index i, which must not be below the first index.
func (v view) segmentOf(i Index) int {
	return sort.Search(len(v.segments), func(k int) bool { return v.segments[k].first > i }) - 1
}

// readRecord reads index record n of a sealed segment. A batch does not store its Raft index, so
// only the positions of its neighbors show that the record does not describe another batch.
func (s *segment) readRecord(n int) (record, error) {
	var around [3]record
	low, high := max(n-1, 0), min(n+2, s.tail.entries)
	records := around[:high-low]
	if err := s.readRecords(low, records); err != nil {
		return record{}, err
	}
	r, start, end := records[n-low], int64(headerSize), s.tail.position
	if n > 0 {
		start = records[0].end()
	}
	if n+1 < s.tail.entries {
		end = int64(records[n-low+1].position)
	}
	if int64(r.position) != start || r.end() != end {
		return record{}, s.corruptionAt(int64(r.position), fmt.Sprintf(
			"index has entry %d here with %d bytes, but its neighbors leave bytes %d to %d",
			s.first+Index(n), r.length, start, end))
	}
	return r, nil
}

// find returns the segment and record of entry i, which must be in the log.
func (v view) find(i Index) (*segment, record, error) {
	k := v.segmentOf(i)
	s := v.segments[k]
	if k == len(v.segments)-1 {
		return s, v.records[i-s.first], nil
	}
	r, err := s.readRecord(int(i - s.first))
	return s, r, err
}

// checkRemoved replaces a read error with errSegmentRemoved if one of segments was removed or
// truncated during the read, since the error is then not corruption. Segments leave only from the
// ends of the log, so the first and last segment read are enough.
func (l *Log) checkRemoved(err error, segments ...*segment) error {
	if err == nil {
		return nil
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range segments {
		if !slices.Contains(l.segments, s) {
			return errSegmentRemoved
		}
	}
	return err
}

// Segments describes the log's segments, oldest first. The last one is active.
func (l *Log) Segments() []SegmentInfo {
	v := l.view()
	list := make([]SegmentInfo, len(v.segments))
	for k, s := range v.segments {
		list[k] = s.info(v.tailOf(k))
	}
	return list
}

// info describes the segment, given its tail.
func (s *segment) info(t tail) SegmentInfo {
	return SegmentInfo{
		First: s.first, FirstOffset: s.firstOffset, PreviousTerm: s.previousTerm, NextOffset: t.offset,
		Entries: t.entries, Bytes: t.position, MaxTimestamp: t.maxTimestamp,
	}
}

// FirstIndex returns the index of the first entry, or of the next one if the log is empty.
func (l *Log) FirstIndex() Index { return l.view().firstIndex() }

// LastIndex returns the index of the last entry, or FirstIndex-1 if the log is empty.
func (l *Log) LastIndex() Index { return l.view().lastIndex() }

// FirstOffset returns the offset of the first batch, or of the next one if there is none.
func (l *Log) FirstOffset() batch.Offset { return l.view().segments[0].firstOffset }

// ActiveOffset returns the offset at which the active segment starts.
func (l *Log) ActiveOffset() batch.Offset {
	segments := l.view().segments
	return segments[len(segments)-1].firstOffset
}

// NextOffset returns the offset of the next batch to be appended.
func (l *Log) NextOffset() batch.Offset { return l.view().tail.offset }

// Term returns the term of entry i, which may be FirstIndex-1. It returns ErrOutOfRange for any
// other index outside the log.
func (l *Log) Term(i Index) (batch.Term, error) {
	var term batch.Term
	err := l.retryRead(func() (err error) {
		term, err = l.term(i)
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("find term of entry %d in log %s: %w", i, l.cfg.Dir, err)
	}
	return term, nil
}

func (l *Log) term(i Index) (batch.Term, error) {
	v := l.view()
	switch {
	case i == v.firstIndex()-1:
		return v.segments[0].previousTerm, nil
	case i < v.firstIndex() || i > v.lastIndex():
		return 0, ErrOutOfRange
	case i == v.segments[len(v.segments)-1].first-1: // after a roll; needs no index file
		return v.segments[len(v.segments)-1].previousTerm, nil
	}
	s, r, err := v.findVerified(i)
	return r.term, l.checkRemoved(err, s)
}

// findVerified is find, with the record verified against its entry.
func (v view) findVerified(i Index) (*segment, record, error) {
	s, r, err := v.find(i)
	if err == nil && s != v.segments[len(v.segments)-1] {
		_, err = s.headerAt(r, i) // a sealed segment's record comes from a file without a checksum
	}
	return s, r, err
}

// headerAt reads the header of entry i and verifies it against r. The result is meaningful only for
// a batch.
func (s *segment) headerAt(r record, i Index) (batch.Header, error) {
	var buf [batch.HeaderSize]byte
	b := buf[:min(len(buf), int(r.length))]
	if err := readFull(s.file, b, int64(r.position)); err != nil {
		return batch.Header{}, s.readFailure(int64(r.position), err)
	}
	h, _ := batch.ParseHeader(b)
	return h, s.withPosition(int64(r.position), r.checkHeader(b, i))
}

// Range is a run of consecutive batches in one segment. It is valid until the log is closed or the
// segment is removed.
type Range struct {
	segment  *segment
	Position int64 // in bytes
	Length   int   // of the batches, in bytes
	skipped  int   // bytes of the frames between the batches (read_frames.go)
	first    batch.Offset
	next     batch.Offset // offset after the last batch
	term     batch.Term   // shared by all batches, since the term increases only at a frame
	request  request
}

// request holds the arguments of Locate.
type request struct {
	from, limit batch.Offset
	maxBytes    int
	minOne      bool
}

// Locate appends to dst the ranges of consecutive batches, starting with the batch that holds
// offset from. It stops before a batch that reaches limit or would exceed maxBytes in total; with
// minOne, the first batch may exceed maxBytes. A segment boundary starts a new range, and so does
// a frame, except between small batches with idempotency keys. Locate finds nothing at or after limit
// or the end of the log, and returns ErrOutOfRange if from is below FirstOffset.
func (l *Log) Locate(from, limit batch.Offset, maxBytes int, minOne bool, dst []Range) ([]Range, error) {
	ranges := dst
	err := l.retryRead(func() (err error) {
		ranges, err = l.locate(request{from: from, limit: limit, maxBytes: maxBytes, minOne: minOne}, dst)
		return err
	})
	if err != nil {
		return dst, fmt.Errorf("locate offset %d in log %s: %w", from, l.cfg.Dir, err)
	}
	return ranges, nil
}

func (l *Log) locate(q request, dst []Range) ([]Range, error) {
	v := l.view()
	q.limit = min(q.limit, v.tail.offset)
	if q.from < v.segments[0].firstOffset {
		return dst, ErrOutOfRange
	}
	if q.from >= q.limit {
		return dst, nil
	}
	k := sort.Search(len(v.segments), func(k int) bool { return v.segments[k].firstOffset > q.from }) - 1
	n, err := v.search(k, q.from)
	c := collector{request: q, ranges: dst}
	for ; err == nil && k < len(v.segments) && !c.full; k, n = k+1, 0 {
		err = c.addSegment(v, k, n)
	}
	return c.ranges, l.checkRemoved(err, v.segments[0], v.segments[len(v.segments)-1])
}

// search returns the number of the last record in segment k whose offset is at most from. If from
// is below the end of the log, that is the batch that holds it, because a frame has the offset of
// the batch after it.
func (v view) search(k int, from batch.Offset) (int, error) {
	n, err := v.firstRecord(k, func(r record) bool { return r.offset > from })
	return max(n-1, 0), err
}

// firstRecord returns the number of the first record in segment k that satisfies the monotonic
// predicate is, or the number of records if none does.
func (v view) firstRecord(k int, is func(record) bool) (int, error) {
	records, first := v.records, 0
	if k < len(v.segments)-1 {
		var err error
		if records, first, err = v.segments[k].searchChunk(is); err != nil {
			return 0, err
		}
	}
	return first + sort.Search(len(records), func(n int) bool { return is(records[n]) }), nil
}

// searchChunk narrows the search of firstRecord in a sealed segment to one chunk, and returns the
// chunk and the number of its first record. The result is in the chunk or directly after it.
func (s *segment) searchChunk(is func(record) bool) ([]record, int, error) {
	var probe [1]record
	low, high := 0, s.tail.entries // the result is in [low, high]
	for high-low > recordsPerRead {
		middle := low + (high-low)/2
		if err := s.readRecords(middle, probe[:]); err != nil {
			return nil, 0, err
		}
		if is(probe[0]) {
			high = middle
		} else {
			low = middle + 1
		}
	}
	chunk := make([]record, high-low)
	return chunk, low, s.readRecords(low, chunk)
}

// collector builds ranges from index records.
type collector struct {
	request
	ranges []Range
	bytes  int // total size of ranges
	full   bool
	keyed  bool // a frame of idempotency keys has followed the last batch
}

// addSegment adds the batches of segment k, starting at record n. Each record is added once the
// next one, which holds its end offset, is known.
func (c *collector) addSegment(v view, k, n int) error {
	s, end := v.segments[k], v.tailOf(k).offset
	var waiting record
	var bad error
	isWaiting := false
	add := func(next batch.Offset) bool {
		if isWaiting && next > end {
			bad = s.corruptionAt(int64(waiting.position), fmt.Sprintf(
				"index has next offset %d here, but the segment ends at offset %d", next, end))
		} else if isWaiting {
			bad = c.add(s, waiting, next)
		}
		return bad == nil && !c.full
	}
	err := v.each(k, n, func(r record) bool {
		more := add(r.offset)
		waiting, isWaiting = r, more
		return more
	})
	if err == nil && bad == nil && !c.full {
		add(end)
	}
	return cmp.Or(err, bad)
}

// add adds the batch of r, or sets c.full if it exceeds a limit. It skips frames.
func (c *collector) add(s *segment, r record, next batch.Offset) error {
	isBatch, isFirst := r.kind == KindBatch, c.bytes == 0
	follows := r.offset <= c.from && next > c.from
	if !isFirst {
		follows = r.offset == c.ranges[len(c.ranges)-1].next
	}
	if isBatch != (next > r.offset) || isBatch && !follows {
		return s.corruptionAt(int64(r.position), fmt.Sprintf(
			"index has kind %d, offset %d, next offset %d here, which is inconsistent with a read from offset %d",
			r.kind, r.offset, next, c.from))
	}
	if !isBatch {
		c.keyed = c.keyed || r.kind == KindKeys || r.kind == KindDuplicates
		return nil
	}
	if next > c.limit || c.bytes+int(r.length) > c.maxBytes && (!isFirst || !c.minOne) {
		c.full = true
		return nil
	}
	c.bytes += int(r.length)
	keyed := c.keyed
	c.keyed = false
	if !isFirst && c.ranges[len(c.ranges)-1].extend(s, r, next, keyed) {
		return nil
	}
	c.ranges = append(c.ranges, Range{
		segment: s, Position: int64(r.position), Length: int(r.length), first: r.offset, next: next, term: r.term,
		request: c.request,
	})
	return nil
}

// extend adds the batch of record b in segment s to the range if it can, and reports whether it did.
// keyed means that a frame of idempotency keys precedes the batch.
func (r *Range) extend(s *segment, b record, next batch.Offset, keyed bool) bool {
	gap := int64(b.position) - r.Position - int64(r.Length+r.skipped)
	plain := gap == 0 && r.skipped == 0
	if r.segment != s || !plain && !r.maySkipTo(b, gap, keyed) {
		return false
	}
	r.Length, r.skipped, r.next = r.Length+int(b.length), r.skipped+int(gap), next
	return true
}

// Read appends to dst the batches in ranges, which must come from one Locate. Each batch is
// verified as in Open and against its indexed offset and term. If the index was wrong or segments
// were removed, Read repeats the Locate, after rebuilding a wrong index.
//
// Valid batches before corruption are returned without an error, so the next read starts at the
// corruption. Read returns a *CorruptionError if the first batch is corrupt, and ErrOutOfRange if
// the data was removed.
func (l *Log) Read(dst []byte, ranges []Range) ([]byte, error) {
	if len(ranges) == 0 {
		return dst, nil
	}
	out, again, asked := dst, false, ranges[0].request
	err := l.retryRead(func() (err error) {
		if again {
			ranges, err = l.locate(asked, nil)
			if err == nil && len(ranges) == 0 {
				err = fmt.Errorf("read offset %d of log %s: %w", asked.from, l.cfg.Dir, ErrOutOfRange)
			}
		}
		if err == nil {
			out, err = l.read(dst, ranges)
		}
		again = true
		return err
	})
	return out, err
}

func (l *Log) read(dst []byte, ranges []Range) ([]byte, error) {
	out := dst
	for _, r := range ranges {
		out = slices.Grow(out, r.Length)
		b := out[len(out) : len(out)+r.Length]
		complete, err := r.readInto(b)
		out = out[:len(out)+complete]
		err = l.checkRemoved(err, r.segment)
		if _, corrupt := errors.AsType[*CorruptionError](err); corrupt && len(out) > len(dst) {
			break // the next read starts at the corruption
		} else if err != nil {
			return dst, fmt.Errorf("read offset %d: %w", r.first, err)
		}
	}
	return out, nil
}

// readInto reads the range into b, which has its length, and returns the length of the valid
// prefix.
func (r Range) readInto(b []byte) (complete int, err error) {
	if r.skipped > 0 {
		return r.readAroundFrames(b)
	}
	n, err := r.segment.readPrefix(b, r.Position)
	complete, bad := r.check(b[:n])
	return complete, cmp.Or(err, bad)
}

// check verifies the batches in b and returns the length of the valid prefix. Offsets have no gaps,
// so a walk that ends at the expected byte and offset has found every batch where the index has it.
func (r Range) check(b []byte) (complete int, err error) {
	offset := r.first
	for at := 0; at < len(b); {
		h, err := r.checkBatch(b, at, offset)
		if err != nil {
			return at, err
		}
		at += h.Size
		offset = h.NextOffset()
	}
	if offset != r.next {
		return 0, r.wrongEnd(offset)
	}
	return len(b), nil
}

// checkBatch verifies the batch at byte at of the range's stored bytes, which must have an offset.
func (r Range) checkBatch(stored []byte, at int, offset batch.Offset) (batch.Header, error) {
	h, err := batch.CheckCompacted(stored[at:]) // (L14)
	if err == nil && (h.BaseOffset != offset || h.Term != r.term) {
		err = invalidEntryError(fmt.Sprintf("batch has offset %d, term %d", h.BaseOffset, h.Term))
	}
	if err != nil {
		return h, r.segment.corruptionAt(r.Position+int64(at), fmt.Sprintf(
			"expected the indexed batch at offset %d, term %d: %v", offset, r.term, err))
	}
	return h, nil
}

func (r Range) wrongEnd(offset batch.Offset) error {
	return r.segment.corruptionAt(r.Position, fmt.Sprintf("batches end at offset %d, index has %d", offset, r.next))
}
