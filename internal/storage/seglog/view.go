package seglog

import (
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// view is an immutable snapshot of the log for readers. It needs no lock, because the appender only
// adds data after its ends.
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

func (v view) firstIndex() raftid.Index { return v.segments[0].first }

func (v view) lastIndex() raftid.Index {
	return v.segments[len(v.segments)-1].first + raftid.Index(v.tail.entries) - 1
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

	// A sealed segment's records are read from its index file, a chunk at a time.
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
	// A rebuilt index is in memory if the disk had no space for it.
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
				"index has entry %d here with %d bytes, outside the segment's entries", s.first+raftid.Index(n+i), r.length))
		}
	}
	return nil
}

// segmentOf returns the number of the segment for index i, which must not be below the first index.
func (v view) segmentOf(i raftid.Index) int {
	return sort.Search(len(v.segments), func(k int) bool { return v.segments[k].first > i }) - 1
}

// readRecord reads index record n of a sealed segment. A batch does not store its Raft index, so
// only the positions of its neighbors show that the record does not describe another batch.
func (s *segment) readRecord(n int) (record, error) {
	var around [3]record
	low := max(n-1, 0)
	high := min(n+2, s.tail.entries)
	records := around[:high-low]
	if err := s.readRecords(low, records); err != nil {
		return record{}, err
	}

	r := records[n-low]
	start := int64(headerSize)
	end := s.tail.position
	if n > 0 {
		start = records[0].end()
	}
	if n+1 < s.tail.entries {
		end = int64(records[n-low+1].position)
	}
	if int64(r.position) != start || r.end() != end {
		return record{}, s.corruptionAt(int64(r.position), fmt.Sprintf(
			"index has entry %d here with %d bytes, but its neighbors leave bytes %d to %d",
			s.first+raftid.Index(n), r.length, start, end))
	}
	return r, nil
}

// find returns the segment and record of entry i, which must be in the log.
func (v view) find(i raftid.Index) (*segment, record, error) {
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
		First:        s.first,
		FirstOffset:  s.firstOffset,
		PreviousTerm: s.previousTerm,
		NextOffset:   t.offset,
		Entries:      t.entries,
		Bytes:        t.position,
		MaxTimestamp: t.maxTimestamp,
	}
}

// FirstIndex returns the index of the first entry, or of the next one if the log is empty.
func (l *Log) FirstIndex() raftid.Index { return l.view().firstIndex() }

// LastIndex returns the index of the last entry, or FirstIndex-1 if the log is empty.
func (l *Log) LastIndex() raftid.Index { return l.view().lastIndex() }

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
func (l *Log) Term(i raftid.Index) (batch.Term, error) {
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

func (l *Log) term(i raftid.Index) (batch.Term, error) {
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
func (v view) findVerified(i raftid.Index) (*segment, record, error) {
	s, r, err := v.find(i)
	if err == nil && s != v.segments[len(v.segments)-1] {
		_, err = s.headerAt(r, i) // a sealed segment's record comes from a file without a checksum
	}
	return s, r, err
}

// headerAt reads the header of entry i and verifies it against r. The result is meaningful only for
// a batch.
func (s *segment) headerAt(r record, i raftid.Index) (batch.Header, error) {
	var buf [batch.HeaderSize]byte
	b := buf[:min(len(buf), int(r.length))]
	if err := readFull(s.file, b, int64(r.position)); err != nil {
		return batch.Header{}, s.readFailure(int64(r.position), err)
	}
	h, _ := batch.ParseHeader(b)
	return h, s.withPosition(int64(r.position), r.checkHeader(b, i))
}

// EndOfTerm returns the offset after the last batch with a term of at most t, and that batch's
// term, or 0 if the log no longer has such a batch. A consumer whose position in term t is beyond
// end has read data that was truncated since.
func (l *Log) EndOfTerm(t batch.Term) (end batch.Offset, last batch.Term, err error) {
	err = l.retryRead(func() (err error) {
		v := l.view()
		if end, err = v.endOfTerm(t); err == nil && end > v.segments[0].firstOffset {
			last, err = v.termAt(end - 1)
		}
		return l.checkRemoved(err, v.segments[0], v.segments[len(v.segments)-1])
	})
	if err != nil {
		return 0, 0, fmt.Errorf("find end of term %d in log %s: %w", t, l.cfg.Dir, err)
	}
	return end, last, nil
}

// endOfTerm returns the offset of the first entry with a term above t. That entry is a frame, so it
// has the offset of the next batch.
func (v view) endOfTerm(t batch.Term) (end batch.Offset, err error) {
	k := sort.Search(len(v.segments), func(k int) bool { return v.tailOf(k).term > t })
	if k == len(v.segments) {
		return v.tail.offset, nil
	}

	// The last probe above t is the result of the search. An empty segment has no probes.
	end = v.tailOf(k).offset
	sort.Search(v.tailOf(k).entries, func(n int) bool {
		if err != nil {
			return true
		}
		var r record
		_, r, err = v.findVerified(v.segments[k].first + raftid.Index(n))
		if r.term > t {
			end = r.offset
		}
		return r.term > t
	})
	return end, err
}

// termAt returns the term of the batch that holds offset, which must be in the log.
func (v view) termAt(offset batch.Offset) (batch.Term, error) {
	k := sort.Search(len(v.segments), func(k int) bool { return v.segments[k].firstOffset > offset }) - 1
	n, err := v.search(k, offset)
	if err != nil {
		return 0, err
	}

	_, r, err := v.findVerified(v.segments[k].first + raftid.Index(n))
	return r.term, err
}

// RecordBytes returns the size of a segment's batches and their keys frames from an offset on,
// without the entries that store no record. of comes from Segments, and later entries are not
// counted. It reads the segment's index, and returns ErrOutOfRange if the log no longer has the
// segment.
func (l *Log) RecordBytes(of SegmentInfo, from batch.Offset) (bytes int64, err error) {
	err = l.retryRead(func() error {
		v := l.view()
		k := v.segmentOf(of.First)
		if k < 0 || v.segments[k].first != of.First {
			return ErrOutOfRange
		}
		bytes = 0
		return l.checkRemoved(v.each(k, 0, func(r record) bool {
			if r.offset >= from && r.end() <= of.Bytes && (r.kind == KindBatch || r.kind == KindKeys) {
				bytes += int64(r.length)
			}
			return true
		}), v.segments[k])
	})
	if err != nil {
		return 0, fmt.Errorf("measure segment %d of log %s: %w", of.First, l.cfg.Dir, err)
	}
	return min(bytes, of.Bytes), nil // the index has no checksum
}

// maxReadRestarts limits how often one read restarts because its segments were removed.
const maxReadRestarts = 8

// retryRead calls read, and repeats it while its error may have a remedy.
func (l *Log) retryRead(read func() error) error {
	var tried []*segment
	removals := 0
	for {
		err := read()

		// A segment was removed or truncated meanwhile. The data may be in the part that remains,
		// and otherwise the retry finds it out of range.
		if errors.Is(err, errSegmentRemoved) {
			removals++
			if removals == maxReadRestarts {
				return err
			}
			continue
		}
		corruption, ok := errors.AsType[*CorruptionError](err)
		if !ok {
			return err
		}

		// Only the index may be wrong, so each segment gets one retry with a rebuilt index.
		// Corruption that remains marks its segment.
		s, failed := l.rebuildIndex(corruption)
		if s == nil || slices.Contains(tried, s) {
			l.markCorrupt(corruption)
			return errors.Join(err, failed)
		}
		tried = append(tried, s)
	}
}

// rebuildIndex handles corruption that a read hit, which may be only in the index, since that has
// no checksum. It rescans the sealed segment and rewrites its index as far as the segment is valid.
// Each segment is rescanned at most once while the log is open. It returns the segment, or nil if
// no sealed segment matches, and the error of the rebuild.
func (l *Log) rebuildIndex(corruption *CorruptionError) (*segment, error) {
	defer invariant.NoPanic("rebuilding an index")

	l.removal.Lock() // keeps the segment in the log; other readers wait for the rebuild
	defer l.removal.Unlock()

	// The active segment's records come from memory. After a failed fsync nothing may be written.
	v := l.view()
	k := slices.IndexFunc(v.segments, func(s *segment) bool { return s.name == corruption.File })
	if k < 0 || k == len(v.segments)-1 || l.failure() != nil {
		return nil, nil
	}
	s := v.segments[k]
	if s.rescanned {
		return s, s.rebuildErr
	}
	s.rescanned = true

	// An unreadable last page cannot be overwritten in part, so the file must lose it first.
	_, err := s.writeIndex(&window{})
	if fault := vfs.AsFault(err); fault != nil && IsIndexName(fault.Path) && s.idx.Truncate(0) == nil {
		_, err = s.writeIndex(&window{})
	}

	var unwritten []record
	if isOutOfSpace(err) { // the next scrub writes the file
		_ = s.idx.Truncate(0) // a part of it would only use up the space that deletions need
		_, err = s.scanTo(&window{}, s.tail.entries, func(r record) error {
			unwritten = append(unwritten, r)
			return nil
		})
	}
	s.unwritten.Store(&unwritten)

	// Corruption of the segment itself is left to the retry, which may not reach it.
	if _, bad := errors.AsType[*CorruptionError](err); err != nil && !bad {
		s.rebuildErr = fmt.Errorf("rebuild index of %s: %w", s.name, err)
	}
	return s, s.rebuildErr
}
