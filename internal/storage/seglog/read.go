package seglog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Read appends to dst the batches in ranges, which must come from one Locate. Each batch is
// verified as in Open and against its indexed offset and term. If the index was wrong or segments
// were removed, Read repeats the Locate, after rebuilding a wrong index.
//
// Valid batches before corruption are returned without an error, so the next read starts at the
// corruption. The segment is marked at once, because that read might verify no checksum. Read
// returns a *CorruptionError if the first batch is corrupt, and ErrOutOfRange if the data was
// removed.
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
	if len(out) > len(dst) {
		return out, nil
	}
	return dst, err
}

// read appends the batches in ranges to dst. With a *CorruptionError it appends those before it.
func (l *Log) read(dst []byte, ranges []Range) ([]byte, error) {
	out := dst
	for _, r := range ranges {
		out = slices.Grow(out, r.Length)
		b := out[len(out) : len(out)+r.Length]
		complete, err := r.readInto(b)
		out = out[:len(out)+complete]

		err = l.checkRemoved(err, r.segment)
		if err != nil {
			if _, corrupt := errors.AsType[*CorruptionError](err); !corrupt {
				out = dst
			}
			return out, fmt.Errorf("read offset %d: %w", r.first, err)
		}
	}
	return out, nil
}

// readInto reads the range into b, which has its length, and returns the length of the valid
// prefix.
func (r Range) readInto(b []byte) (complete int, err error) {
	if r.HasFrames() {
		return r.readAroundFrames(b, true)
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
