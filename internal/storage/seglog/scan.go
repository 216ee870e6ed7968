package seglog

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"math"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// windowBytes is the read size of a scan, unless an entry is larger.
	windowBytes = 256 << 10
	// headBytes is the read size for headers.
	headBytes = 512
	// maxUnverifiedBytes is the largest entry that a scan loads before verifying its checksum. It
	// exceeds the default batch size limit.
	maxUnverifiedBytes = 4 << 20
)

// window is a buffer that slides forward over a file.
type window struct {
	file vfs.File
	size int64 // of the file
	pos  int64 // file position of part
	part []byte
	// tolerant is set if unreadable pages read as zeros, and do not fail.
	tolerant *vfs.TolerantFile
}

// at returns the n bytes at pos, which must exist, valid until the next call. The buffer grows to
// the largest n.
func (w *window) at(pos, n int64) ([]byte, error) {
	if pos < w.pos || pos > w.pos+int64(len(w.part)) {
		w.pos = pos
		w.part = w.part[:0]
	}

	// The bytes from pos on move to the front of the buffer, and one read fills the rest.
	if have := w.part[pos-w.pos:]; int64(len(have)) < n {
		buf := w.part[:cap(w.part)]
		if int64(len(buf)) < n {
			buf = make([]byte, n)
		}
		old := copy(buf, have)
		w.pos = pos
		w.part = buf[:old]

		w.part = w.part[:min(int64(cap(w.part)), w.size-pos)]
		if err := w.fill(old, n); err != nil {
			w.part = w.part[:old]
			return nil, err
		}
	}
	return w.part[pos-w.pos:][:n:n], nil
}

// fill reads w.part from byte from on. Only its first needed bytes must still exist, because a roll
// may have removed the zeros after the entries since the window was opened.
func (w *window) fill(from int, needed int64) error {
	n, err := w.file.ReadAt(w.part[from:], w.pos+int64(from))
	switch read := from + n; {
	case read == len(w.part):
	case err != io.EOF:
		return err
	case int64(read) < needed:
		return io.ErrUnexpectedEOF
	default:
		w.part = w.part[:read]
	}
	return nil
}

// open points the window at file, reusing the buffer. It reads at least readBytes at a time.
func (w *window) open(file vfs.File, readBytes int64) error {
	size, err := file.Size()
	if n := min(readBytes, size); int64(cap(w.part)) < n {
		w.part = make([]byte, n)
	}
	*w = window{file: file, size: size, part: w.part[:0], tolerant: tolerantOf(file)}
	return err
}

// checkReadable returns an invalidEntryError if zeros have stood in for any of the bytes [from, to).
func (w *window) checkReadable(from, to int64) error {
	if err := w.tolerant.Unreadable(from, to); err != nil {
		return invalidEntryError(err.Error())
	}
	return nil
}

// stored is like at, but the bytes must be those of the file.
func (w *window) stored(pos, n int64) ([]byte, error) {
	b, err := w.at(pos, n)
	if err == nil {
		err = w.checkReadable(pos, pos+n)
	}
	if err != nil {
		return nil, err
	}
	return b, nil
}

// entry returns the length bytes at pos, which must exist and claim to be an entry. A large entry's
// checksum is first verified in chunks, so that a flipped bit in a length cannot allocate a whole
// segment.
func (w *window) entry(pos, length int64) ([]byte, error) {
	if length > maxUnverifiedBytes {
		b, err := w.at(pos, frameHeaderSize)
		if err != nil {
			return nil, err
		}

		// A frame's checksum also covers the bytes before it, and a batch's does not.
		want := binary.BigEndian.Uint32(b[atCRC:])
		crc := uint32(0)
		if isFrame(b) {
			crc = crc32.Update(0, castagnoli, b[:atCRC])
		}
		for at := pos + atKind; at < pos+length; at += int64(len(b)) {
			if b, err = w.stored(at, min(windowBytes, pos+length-at)); err != nil {
				return nil, err
			}
			crc = crc32.Update(crc, castagnoli, b)
		}
		if crc != want {
			return nil, invalidEntryError(fmt.Sprintf("checksum mismatch in entry of %d bytes", length))
		}
	}
	return w.stored(pos, length)
}

// zerosFrom reports whether the file has only zeros from pos on. An unreadable page may have more.
func (w *window) zerosFrom(pos int64) (bool, error) {
	for pos < w.size {
		n := min(windowBytes, w.size-pos)
		b, err := w.at(pos, n)
		if err != nil || w.checkReadable(pos, pos+n) != nil {
			return false, err
		}
		if !isZeros(b) {
			return false, nil
		}
		pos += n
	}
	return true, nil
}

// endOfData returns where the file ends without the whole blocks of zeros that it was extended by, but
// at least from.
func (w *window) endOfData(from int64) (int64, error) {
	end := from
	for pos := from; pos < w.size; {
		next := min(blockEnd(pos+1), w.size)
		b, err := w.at(pos, next-pos)
		if err != nil {
			return 0, err
		}
		if !isZeros(b) || w.checkReadable(pos, next) != nil {
			end = next
		}
		pos = next
	}
	return end, nil
}

func isZeros(b []byte) bool { return bytes.Count(b, []byte{0}) == len(b) }

// scanner reads and verifies the entries of one segment in order.
type scanner struct {
	s    *segment
	w    *window
	tail tail // after the last valid entry

	// The last valid entry. Data is valid until the next call.
	entry  Entry
	header batch.Header
	record record

	// bad is why the scan stopped, or nil at a clean end.
	bad error
}

// next reads one entry. If it returns false, c.bad distinguishes a clean end from an invalid entry.
// The error is an I/O error or a *FormatError.
func (c *scanner) next() (bool, error) {
	at := c.tail.position
	b, err := readCandidate(c.w, at)
	if err == nil && b != nil {
		place := logPosition{index: c.s.first + raftid.Index(c.tail.entries), offset: c.tail.offset, term: c.tail.term}
		c.entry, c.header, err = parseEntry(b, place)
	}

	// Zeros up to the end of the file are a clean end.
	if bad, ok := err.(invalidEntryError); ok {
		zeros, err := c.w.zerosFrom(at)
		if err == nil && !zeros {
			c.bad = bad
		}
		return false, err
	}
	if err != nil {
		return false, c.s.withPosition(at, err)
	}
	if b == nil {
		return false, nil
	}

	c.advance(int64(len(b)))
	return true, nil
}

// scanTo verifies the first n entries of the segment, calls yield with each record, and returns the
// tail after them. It returns a *CorruptionError if they are missing or invalid.
func (s *segment) scanTo(w *window, n int, yield func(record) error) (tail, error) {
	if err := w.open(s.file, windowBytes); err != nil {
		return tail{}, fmt.Errorf("stat segment: %w", err)
	}

	c := scanner{s: s, w: w, tail: s.start()}
	err := c.scanTo(n, yield)
	return c.tail, err
}

// scanTo is segment.scanTo from the scanner's tail on.
func (c *scanner) scanTo(n int, yield func(record) error) error {
	for s := c.s; c.tail.entries < n; {
		more, err := c.next()
		switch {
		case err == nil && more:
			err = yield(c.record)
		case err == nil && c.bad != nil:
			err = s.withPosition(c.tail.position, c.bad)
		case err == nil:
			err = s.corruptionAt(c.tail.position, fmt.Sprintf("segment ends before entry %d",
				s.first+raftid.Index(c.tail.entries)))
		default:
			err = fmt.Errorf("read segment %s: %w", s.name, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readCandidate returns the bytes that the entry at position at claims as its own, or nil at the
// end of the file.
func readCandidate(w *window, at int64) ([]byte, error) {
	left := w.size - at
	switch {
	case left == 0:
		return nil, nil
	case left < prefixSize:
		return nil, invalidEntryError(fmt.Sprintf("%d bytes are too short for an entry", left))
	case at > math.MaxUint32:
		return nil, invalidEntryError("entry starts beyond 4 GiB")
	}

	b, err := w.stored(at, prefixSize)
	if err != nil {
		return nil, err
	}
	length, err := entryLength(b)
	if err != nil {
		return nil, err
	}
	if length > left || at+length > math.MaxUint32 {
		return nil, invalidEntryError(fmt.Sprintf("entry of %d bytes extends past the end of the file", length))
	}
	return w.entry(at, length)
}

// advance builds the entry's index record and moves the tail past it.
func (c *scanner) advance(length int64) {
	t := &c.tail
	c.record = record{
		offset:   t.offset,
		position: uint32(t.position),
		length:   uint32(length),
		term:     c.entry.Term,
		kind:     c.entry.Kind,
	}

	if c.entry.Kind == KindBatch {
		t.offset = c.header.NextOffset()
		t.maxTimestamp = max(t.maxTimestamp, c.header.MaxTimestamp)
	}
	c.record.maxTimestamp = t.maxTimestamp

	t.entries++
	t.position += length
	t.term = c.entry.Term
}
