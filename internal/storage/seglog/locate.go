package seglog

import (
	"fmt"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Range is a run of consecutive batches in one segment. It is valid until the log is closed or the
// segment is removed.
type Range struct {
	log      *Log
	segment  *segment
	Position int64 // in bytes
	Length   int   // of the batches, in bytes
	skipped  int   // bytes of the frames between the batches (readAroundFrames)
	first    batch.Offset
	next     batch.Offset // offset after the last batch
	term     batch.Term   // shared by all batches, since the term increases only at a frame
	request  request
}

// Offsets returns the offset of the range's first record and the offset after its last.
func (r Range) Offsets() (first, next batch.Offset) { return r.first, r.next }

// HasFrames reports whether frames lie among the range's batches, so that they must be copied.
func (r Range) HasFrames() bool { return r.skipped > 0 }

// request holds the arguments of Locate.
type request struct {
	from, limit batch.Offset
	maxBytes    int
	minOne      bool
}

// Locate appends to dst the ranges of consecutive batches, starting with the batch that holds
// offset from. It stops before a batch that reaches limit or would exceed maxBytes in total; with
// minOne, the first batch may exceed maxBytes. A segment boundary starts a new range, and so does a
// frame, except between small batches with idempotency keys or share groups. Locate finds nothing at
// or after limit or the end of the log, and returns ErrOutOfRange if from is below FirstOffset.
func (l *Log) Locate(from, limit batch.Offset, maxBytes int, minOne bool, dst []Range) ([]Range, error) {
	l.UsePageCache()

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

	// The read starts at record n of segment k, and takes later segments from their start.
	k := sort.Search(len(v.segments), func(k int) bool { return v.segments[k].firstOffset > q.from }) - 1
	n, err := v.search(k, q.from)
	c := collector{log: l, request: q, ranges: dst}
	for ; err == nil && k < len(v.segments) && !c.full; k++ {
		err = c.addSegment(v, k, n)
		n = 0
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
	// Only the active segment has its records in memory.
	records := v.records
	first := 0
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
	log    *Log
	ranges []Range
	bytes  int // total size of ranges
	full   bool
	// Since the last batch: the number of frames, and whether one was for idempotency keys or share
	// groups.
	frames int
	framed bool
}

// longRun is the number of frames in a row after which a search for their end is cheaper than going
// on. In a sealed segment, a search takes about as many reads as going this far. A share group leaves
// such runs when it works off a backlog.
const longRun = 8 * recordsPerRead

// addSegment adds the batches of segment k, starting at record n.
func (c *collector) addSegment(v view, k, n int) error {
	s, t := v.segments[k], v.tailOf(k)
	var buffer []record
	if k < len(v.segments)-1 {
		buffer = make([]record, min(recordsPerRead, t.entries-n))
	}

	for n < t.entries && !c.full {
		// Only the active segment has its records in memory.
		var chunk []record
		if buffer == nil {
			chunk = v.records[n:]
		} else {
			chunk = buffer[:min(len(buffer), t.entries-n)]
			if err := s.readRecords(n, chunk); err != nil {
				return err
			}
		}

		added, err := c.addChunk(s, chunk, n+len(chunk) == t.entries, t.offset)
		if err != nil {
			return err
		}
		n += added

		// The last record with the run's offset is the next batch, or ends the segment.
		if c.frames >= longRun {
			c.frames = 0
			last, err := v.search(k, chunk[added-1].offset)
			if err != nil {
				return err
			}
			n = max(n, last)
		}
	}
	return nil
}

// addChunk adds consecutive records until the collector is full or has met a long run of frames, and
// returns their number. A record has only the offset at which its entry starts. So the last one is
// left for the next chunk, unless it ends the segment, whose next offset is end.
func (c *collector) addChunk(s *segment, chunk []record, endsSegment bool, end batch.Offset) (int, error) {
	for i := 0; i < len(chunk); i++ {
		r := &chunk[i]
		next := end
		if i+1 < len(chunk) {
			next = chunk[i+1].offset
		} else if !endsSegment {
			return i, nil
		}

		if next > end {
			return 0, s.corruptionAt(int64(r.position), fmt.Sprintf(
				"index has next offset %d here, but the segment ends at offset %d", next, end))
		}

		// The index has no checksum, so a frame must prove to take no offset. add rejects one that does.
		if r.kind != KindBatch && next <= r.offset {
			c.skip(r)
		} else if err := c.add(s, r, next); err != nil {
			return 0, err
		}
		if c.full || c.frames >= longRun {
			return i + 1, nil
		}

		if r.kind == KindBatch && c.ranges[len(c.ranges)-1].HasFrames() {
			i += c.addFramed(chunk[i+1:], end)
		}
	}
	return len(chunk), nil
}

// skip passes a frame.
func (c *collector) skip(r *record) {
	c.frames++
	c.framed = c.framed || r.kind == KindKeys || r.kind == KindDuplicates || r.kind == KindShare
	c.full = r.offset >= c.limit
}

// add adds the batch of r, or sets c.full if it exceeds a limit.
func (c *collector) add(s *segment, r *record, next batch.Offset) error {
	isFirst := c.bytes == 0

	// The index has no checksum, so its offsets must prove consistent: only batches take offsets,
	// the first batch holds the wanted one, and each other continues the previous batch.
	follows := r.offset <= c.from && next > c.from
	if !isFirst {
		follows = r.offset == c.ranges[len(c.ranges)-1].next
	}
	if r.kind != KindBatch || next <= r.offset || !follows {
		return s.corruptionAt(int64(r.position), fmt.Sprintf(
			"index has kind %d, offset %d, next offset %d here, which is inconsistent with a read from offset %d",
			r.kind, r.offset, next, c.from))
	}

	tooLarge := c.bytes+int(r.length) > c.maxBytes && (!isFirst || !c.minOne)
	if next > c.limit || tooLarge {
		c.full = true
		return nil
	}
	c.bytes += int(r.length)

	// Each range costs a read, so the batch joins the previous range if it can.
	framed := c.framed
	c.frames, c.framed = 0, false
	if !isFirst && c.ranges[len(c.ranges)-1].extend(s, r, next, framed) {
		return nil
	}
	c.ranges = append(c.ranges, Range{
		log:      c.log,
		segment:  s,
		Position: int64(r.position),
		Length:   int(r.length),
		first:    r.offset,
		next:     next,
		term:     r.term,
		request:  c.request,
	})
	return nil
}

// extend adds the batch of record b in segment s to the range if it can, and reports whether it
// did. framed means that the frames before the batch are worth copying around.
func (r *Range) extend(s *segment, b *record, next batch.Offset, framed bool) bool {
	frameBytes := int64(b.position) - r.Position - int64(r.Length+r.skipped)
	plain := frameBytes == 0 && r.skipped == 0
	if r.segment != s || !plain && !r.maySkipTo(b, frameBytes, framed) {
		return false
	}

	r.Length += int(b.length)
	r.skipped += int(frameBytes)
	r.next = next
	return true
}
