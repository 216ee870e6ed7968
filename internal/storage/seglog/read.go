package seglog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Range is a run of consecutive batches in one segment. It is valid until the log is closed or the
// segment is removed.
type Range struct {
	segment  *segment
	Position int64 // in bytes
	Length   int   // of the batches, in bytes
	skipped  int   // bytes of the frames between the batches (readAroundFrames)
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
// minOne, the first batch may exceed maxBytes. A segment boundary starts a new range, and so does a
// frame, except between small batches with idempotency keys or share groups. Locate finds nothing at
// or after limit or the end of the log, and returns ErrOutOfRange if from is below FirstOffset.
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

	// The read starts at record n of segment k, and takes later segments from their start.
	k := sort.Search(len(v.segments), func(k int) bool { return v.segments[k].firstOffset > q.from }) - 1
	n, err := v.search(k, q.from)
	c := collector{request: q, ranges: dst}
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
	ranges []Range
	bytes  int // total size of ranges
	full   bool
	// Since the last batch: the number of frames, whether one had idempotency keys, and the bytes of
	// those of share groups.
	frames int
	keyed  bool
	shared int
}

// longRun is the number of frames in a row after which a search for their end is cheaper than going
// on. A share group leaves such runs when it works off a backlog.
const longRun = 16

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
	for i := range chunk {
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
	}
	return len(chunk), nil
}

// skip passes a frame.
func (c *collector) skip(r *record) {
	c.frames++
	c.keyed = c.keyed || r.kind == KindKeys || r.kind == KindDuplicates
	if r.kind == KindShare {
		c.shared += int(r.length)
	}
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
	framed := c.keyed || c.shared > 0 && c.shared+int(r.length) < smallSharedBytes
	c.frames, c.keyed, c.shared = 0, false, 0
	if !isFirst && c.ranges[len(c.ranges)-1].extend(s, r, next, framed) {
		return nil
	}
	c.ranges = append(c.ranges, Range{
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
	gap := int64(b.position) - r.Position - int64(r.Length+r.skipped)
	plain := gap == 0 && r.skipped == 0
	if r.segment != s || !plain && !r.maySkipTo(b, gap, framed) {
		return false
	}

	r.Length += int(b.length)
	r.skipped += int(gap)
	r.next = next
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

	out := dst
	again := false
	asked := ranges[0].request
	err := l.retryRead(func() (err error) {
		// A retry follows a rebuilt index or a removed segment, so the ranges are out of date.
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
		}
		if err != nil {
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

	// The batches before an unreadable page can still be served.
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
func (r *Range) checkBatch(stored []byte, at int, offset batch.Offset) (batch.Header, error) {
	// A batch behind a keys frame may have fewer records than offsets, like a compacted one.
	h, err := batch.CheckCompacted(stored[at:])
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

// On a topic with idempotency keys or share groups, frames separate the batches. A range for each
// would cost a read each, so a range of small batches includes the frames between them, and Read
// leaves those out.
const (
	// smallBytes is the size below which a batch, or a series of frames, is cheaper to copy than to
	// give a system call of its own.
	smallBytes = 64 << 10
	// smallSharedBytes is that size for a batch together with the share frames before it. Above it,
	// BenchmarkFetchBesideShareFrames is faster with sendfile for each batch.
	smallSharedBytes = 8 << 10
	// maxFramedBytes limits a range with frames, including those.
	maxFramedBytes = 256 << 10
)

var framedBuffers = sync.Pool{New: func() any { return new([maxFramedBytes]byte) }}

// maySkipTo reports whether the range may take the batch of record b, after gap bytes of frames.
func (r *Range) maySkipTo(b *record, gap int64, framed bool) bool {
	return (r.skipped > 0 || framed && r.Length < smallBytes) && b.term == r.term &&
		0 <= gap && gap < smallBytes && b.length < smallBytes && b.end()-r.Position <= maxFramedBytes
}

// readAroundFrames is readInto for a range with frames. A corrupt frame may end the valid prefix.
// It fails no read, since the next one starts at the batch behind it.
func (r Range) readAroundFrames(b []byte) (complete int, _ error) {
	buffer := framedBuffers.Get().(*[maxFramedBytes]byte)
	defer framedBuffers.Put(buffer)
	n, unreadable := r.segment.readPrefix(buffer[:r.Length+r.skipped], r.Position)
	stored := buffer[:n]
	offset := r.first

	for at := 0; complete < len(b); at += framesLength(stored[at:]) {
		size, next, intact := batch.Intact(stored[at:], offset, r.term)
		if !intact {
			_, err := r.checkBatch(stored, at, offset) // for the reason
			return complete, cmp.Or(unreadable, err)
		}

		offset = next
		at += size
		if size > len(b)-complete || offset > r.next {
			return 0, r.wrongEnd(offset)
		}
		complete += copy(b[complete:], stored[at-size:at])
	}

	if offset != r.next {
		return 0, r.wrongEnd(offset)
	}
	return complete, nil
}

// framesLength returns the total length of the frames at the start of b. It verifies no CRC: after a
// corrupt length, the expected batch does not follow.
func framesLength(b []byte) (n int) {
	for len(b)-n >= prefixSize && isFrame(b[n:]) {
		length, err := entryLength(b[n:])
		if err != nil || length > int64(len(b)-n) {
			break
		}
		n += int(length)
	}
	return n
}

// FreshFor is the longest time after an append for which a batch is served without verifying its
// checksum again; the shortest is half of it. The batch was verified on arrival and, given enough
// memory, is still in the page cache, untouched by the disk.
const FreshFor = time.Minute

// Freshness tracks the recently written end of a log as two samples of time and log end offset,
// oldest first. Everything at or after a sample's offset was written after its time, even if the
// log was truncated or reset since. In the zero value nothing is fresh.
type Freshness [2]struct {
	at  time.Time
	end batch.Offset
}

// Due reports whether a sample should be recorded before the next write.
func (f *Freshness) Due(now time.Time) bool { return now.Sub(f[1].at) >= FreshFor/2 }

// Record adds a sample. end is Log.NextOffset, read no earlier than now.
func (f *Freshness) Record(now time.Time, end batch.Offset) {
	f[0] = f[1]
	f[1].at = now
	f[1].end = end
}

// Covers reports whether everything from offset from on was written within FreshFor.
func (f *Freshness) Covers(now time.Time, from batch.Offset) bool {
	for _, moment := range f {
		if from >= moment.end && now.Sub(moment.at) < FreshFor {
			return true
		}
	}
	return false
}

// Offsets returns the offset of the range's first record and the offset after its last.
func (r Range) Offsets() (first, next batch.Offset) { return r.first, r.next }

// HasFrames reports whether frames lie among the range's batches, so that only Read can return them.
func (r Range) HasFrames() bool { return r.skipped > 0 }

// HeaderMatches reports whether the range may be used with Send and ReadAt: it includes no frames,
// and the batch header at its start agrees with the index. If not, use Read.
func (r Range) HeaderMatches() bool {
	var header [batch.HeaderSize]byte
	if r.HasFrames() || readFull(r.segment.file, header[:], r.Position) != nil {
		return false
	}

	h, ok := batch.ParseHeader(header[:])
	return ok && h.BaseOffset == r.first && h.Term == r.term && h.Size <= r.Length
}

// Send writes the range, starting at byte from, to a socket as vfs.File.SendAt does, and returns
// the number of bytes sent. Unlike Read it verifies nothing. It fails if the segment was removed.
func (r Range) Send(socket uintptr, from int) (int, error) {
	n, err := r.segment.file.SendAt(socket, r.Position+int64(from), r.Length-from)
	if err != nil {
		return n, fmt.Errorf("send offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return n, nil
}

// ReadAt fills b from the range, starting at byte from. Like Send it verifies nothing.
func (r Range) ReadAt(b []byte, from int) error {
	if err := readFull(r.segment.file, b, r.Position+int64(from)); err != nil {
		return fmt.Errorf("read offset %d from %s: %w", r.first, r.segment.name, err)
	}
	return nil
}
